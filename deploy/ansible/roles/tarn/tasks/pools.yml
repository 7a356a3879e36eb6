- name: Ask the cluster about the host
  ansible.builtin.command: tarn host show {{ tarn_name | quote }} --output json
  delegate_to: "{{ tarn_operator }}"
  register: tarn_shown
  changed_when: false

- name: Follow the inventory
  vars:
    host: "{{ tarn_shown.stdout | from_json }}"
    domains: "{{ host.pools | selectattr('name', 'in', tarn_pool_list) | map(attribute='replication_domain') | unique }}"
  block:
    - name: Compare zone and domain
      ansible.builtin.fail:
        msg: >-
          {{ tarn_name }} is in zone {{ host.availability_zone }} and domain {{ domains | join(', ') }}, but tarn_zone is
          {{ tarn_zone }} and tarn_domain is {{ tarn_domain }}.
          Correct the inventory, or edit /etc/tarn/agent.toml and restart tarn-agent.
      when: host.availability_zone != tarn_zone | string or domains | difference([tarn_domain | string]) | length > 0

    - name: Add new pools
      ansible.builtin.command:
        argv: "{{ ['tarn', 'setup'] + tarn_storage_flags }}"
      when: tarn_pool_list | difference(host.pools | map(attribute='name')) | length > 0
