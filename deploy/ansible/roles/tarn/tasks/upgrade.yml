- ansible.builtin.import_tasks: well.yml
- ansible.builtin.import_tasks: package.yml

# The package has done this, unless a policy-rc.d forbids it.
- name: Restart the daemons that run the former program
  ansible.builtin.shell: |
    for unit in tarn-controlplane tarn-helper tarn-deadman tarn-agent; do
      pid=$(systemctl show --property MainPID --value $unit)
      [ "$pid" = 0 ] || [ /proc/$pid/exe -ef /usr/bin/tarn ] || set -- "$@" $unit
    done
    [ $# = 0 ] || { echo "$@"; systemctl try-restart "$@"; }
  register: tarn_restarted
  changed_when: tarn_restarted.stdout != ''

- name: Check the upgraded machine
  when: tarn_installed is changed or tarn_restarted is changed
  block:
    - name: Give the leader the time to notice a share that is not served
      ansible.builtin.wait_for: {timeout: 25}
      when: tarn_is_host
    - ansible.builtin.import_tasks: well.yml
