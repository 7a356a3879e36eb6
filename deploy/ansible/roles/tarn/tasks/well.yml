- name: Wait until tarn doctor finds no problem
  ansible.builtin.command: tarn doctor
  register: tarn_answer
  until: tarn_answer.rc == 0
  retries: "{{ tarn_retries }}"
  changed_when: false

# A large cluster may answer with an earlier status, which then has an age.
- name: Wait until all nodes are up and all shares are served
  ansible.builtin.command: tarn status --output json
  delegate_to: "{{ tarn_operator }}"
  register: tarn_answer
  until: >-
    tarn_answer.rc == 0 and not (tarn_answer.stdout | from_json).problem_counts | map(attribute='kind')
    | intersect(['PROBLEM_KIND_NO_LEADER', 'PROBLEM_KIND_NODE_DOWN', 'PROBLEM_KIND_ZONE_DOWN', 'PROBLEM_KIND_SHARE_NOT_SERVED'])
    and ((tarn_answer.stdout | from_json).age | default('0s', true))[:-1] | float < 5
  retries: "{{ tarn_retries }}"
  changed_when: false

- name: Wait until the host's copies are in sync
  ansible.builtin.shell: |
    for state in error {{ '' if tarn_allow_late_copies | bool else 'out_of_sync' }}; do
      set -- tarn replica list --all-projects --host {{ tarn_name | quote }} --replica-state $state
      found=$("$@" --quiet) || exit
      [ -z "$found" ] || { "$@"; exit 1; }
    done
  delegate_to: "{{ tarn_operator }}"
  when: tarn_is_host
  register: tarn_answer
  until: tarn_answer.rc == 0
  retries: "{{ tarn_retries }}"
  changed_when: false
