- ansible.builtin.import_tasks: package.yml

- name: Join the cluster
  block:
    - name: Get a token
      ansible.builtin.command: tarn setup --invite --quiet {{ '' if tarn_is_node else '--storage-only' }}
      delegate_to: "{{ tarn_operator }}"
      when: not tarn_founds
      register: tarn_token
      no_log: true

    - name: Run tarn setup
      ansible.builtin.command:
        argv: "{{ tarn_setup }}"
        stdin: "{{ tarn_token.stdout | default('') }}"
      no_log: true
  rescue:
    - name: Show the failure, without tokens
      ansible.builtin.fail:
        msg: >-
          {{ ['stdout', 'stderr', 'msg'] | select('in', ansible_failed_result) | map('extract', ansible_failed_result)
             | join(newline) | regex_replace('tarn1[.]\S+', 'TOKEN') | trim }}
      vars: {newline: "\n"}
