- ansible.builtin.import_tasks: well.yml

# The dry run fails if a share would stay, before any has moved.
- name: Evacuate the host
  ansible.builtin.shell: "{{ evacuate }} --dry-run && {{ evacuate }} --yes"
  vars:
    evacuate: tarn host evacuate {{ tarn_name | quote }} --reason reboot
  delegate_to: "{{ tarn_operator }}"
  when: tarn_is_host

- name: Reboot
  ansible.builtin.reboot:
    reboot_timeout: "{{ [tarn_patience | int, 1200] | max }}"

- ansible.builtin.import_tasks: well.yml

- name: Return its shares
  ansible.builtin.command: tarn host failback {{ tarn_name | quote }} --reason reboot --yes
  delegate_to: "{{ tarn_operator }}"
  when: tarn_is_host

- ansible.builtin.import_tasks: well.yml
  when: tarn_is_host
