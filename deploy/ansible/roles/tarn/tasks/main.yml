- name: Set up a new machine
  ansible.builtin.include_tasks: join.yml
  when: tarn_daemons.stdout == ''

- name: Compare a storage host with the inventory
  ansible.builtin.include_tasks: pools.yml
  when: tarn_is_host

- name: Check a machine that was set up before
  ansible.builtin.command: tarn doctor
  when: tarn_daemons.stdout != ''
  changed_when: false
