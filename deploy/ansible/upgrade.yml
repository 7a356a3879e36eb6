# Upgrades one machine at a time, and stops at the first that is not well. See docs/operate/ansible.md.
- name: Prepare the upgrade
  hosts: tarn_nodes:tarn_hosts
  become: true
  gather_facts: false
  any_errors_fatal: true
  tasks:
    - ansible.builtin.import_role: {name: tarn, tasks_from: survey}
    - ansible.builtin.import_role: {name: tarn, tasks_from: prepare}

- name: Upgrade
  hosts: &in_order >-
    {{ groups.tarn_nodes | select('in', groups.tarn_follower | default([])) | list
       + groups.tarn_nodes + groups.tarn_hosts }}
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  tasks:
    - ansible.builtin.import_role: {name: tarn, tasks_from: upgrade}

- name: Reboot, if tarn_reboot is set
  hosts: *in_order
  become: true
  gather_facts: false
  serial: 1
  any_errors_fatal: true
  tasks:
    - ansible.builtin.include_role: {name: tarn, tasks_from: reboot}
      when: tarn_reboot | default(false) | bool
