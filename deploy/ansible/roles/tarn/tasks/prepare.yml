- name: Refuse a machine without tarn
  ansible.builtin.fail:
    msg: "{{ inventory_hostname }} is not set up. Run install.yml first, or leave it out with --limit."
  when: tarn_daemons.stdout == ''

- name: Save a control-plane backup in /var/backups
  ansible.builtin.command: tarn operator snapshot save /var/backups/tarn-{{ now(utc=true, fmt='%Y%m%dT%H%M%SZ') }}
  delegate_to: "{{ tarn_operator }}"
  run_once: true

- name: Ask for the leader
  ansible.builtin.command: tarn status --output json
  delegate_to: "{{ tarn_operator }}"
  run_once: true
  register: tarn_status
  changed_when: false

- name: Read the address of each node
  ansible.builtin.command: sed -n '/^advertise/p' /etc/tarn/controlplane.toml
  when: tarn_is_node
  register: tarn_advertised
  changed_when: false

- name: Put the followers first
  ansible.builtin.group_by: {key: tarn_follower}
  when: tarn_is_node and (tarn_status.stdout | from_json).leader_address not in tarn_advertised.stdout
  changed_when: false
