# docs/operate/ansible.md explains these.
tarn_package: ""
tarn_cluster: tarn
tarn_name: "{{ inventory_hostname }}"
tarn_pools: []
tarn_zone: "{{ tarn_name }}"
tarn_domain: main
tarn_address: ""
tarn_nfs: ""
tarn_dns_name: ""
tarn_gossip: true
tarn_lease_renew: "{{ '5s' if groups.tarn_hosts | length > 100 else '' }}"
tarn_patience: 300
tarn_allow_late_copies: false

# Without pipelining, a task's arguments, and so a token, would be in a temporary file on the machine.
ansible_pipelining: true
