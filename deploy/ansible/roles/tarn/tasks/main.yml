- name: Set up a new machine
  ansible.builtin.include_tasks: join.yml
  when: tarn_daemons.stdout == ''

- name: Compare a storage host with the inventory
  ansible.builtin.include_tasks: pools.yml
  when: tarn_is_host

- name: Give a control-plane node the common name
  when: tarn_is_node and tarn_dns_name != ''
  block:
    - name: Read its names
      ansible.builtin.command: sed -n '/^dns_names/p' /etc/tarn/controlplane.toml
      register: tarn_names
      changed_when: false

    - name: Set the name, and restart the node
      ansible.builtin.command: tarn setup --dns-name {{ tarn_dns_name | quote }}
      when: tarn_dns_name | to_json not in tarn_names.stdout
      throttle: 1

- name: Check a machine that was set up before
  ansible.builtin.command: tarn doctor
  when: tarn_daemons.stdout != ''
  changed_when: false
