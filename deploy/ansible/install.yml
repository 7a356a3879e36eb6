# Installs tarn on the machines of the inventory that lack it. See docs/operate/ansible.md.
- name: Look for the cluster
  hosts: tarn_nodes:tarn_hosts
  any_errors_fatal: true
  become: true
  gather_facts: false
  tasks:
    - ansible.builtin.import_role: {name: tarn, tasks_from: survey}
    - name: Check that each new storage host has pools
      ansible.builtin.fail:
        msg: Set tarn_pools for {{ inventory_hostname }} in the inventory.
      when: tarn_is_host and not tarn_pool_list and tarn_daemons.stdout == ''

- name: Install the control-plane nodes
  hosts: tarn_nodes
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  roles: [tarn]

- name: Install the other storage hosts
  hosts: tarn_hosts:!tarn_nodes
  become: true
  gather_facts: false
  roles: [tarn]
