# Sets tarn_daemons, and tarn_operator: the node that runs an operator's commands, or founds the cluster.
- name: Check the inventory and the options
  ansible.builtin.fail:
    msg: "{{ (checks | selectattr('wrong') | first).text }}"
  when: checks | map(attribute='wrong') is any
  vars:
    checks:
      - wrong: "{{ ansible_check_mode }}"
        text: These playbooks have no --check. `tarn setup --dry-run` and `tarn doctor` check a machine.
      - wrong: "{{ groups.tarn_nodes | default([]) | length not in [1, 2, 3] or 'tarn_hosts' not in groups }}"
        text: The inventory needs the group tarn_nodes with one to three machines, and the group tarn_hosts.
      - wrong: "{{ not (tarn_package | expanduser is abs and tarn_package.endswith('.deb')) }}"
        text: Give the absolute path of the package that `make deb` builds, with -e tarn_package=FILE.
      - wrong: "{{ tarn_package | expanduser is not file }}"
        text: There is no file {{ tarn_package }} on the machine that runs Ansible.

- name: List the daemons of each machine
  ansible.builtin.shell: "{{ tarn_list_daemons }}"
  register: tarn_daemons
  changed_when: false

# Also those outside of --limit, so that a new node never founds a second cluster.
# The authority's key identifies a cluster, also without a quorum and after `tarn pki renew`.
- name: Ask all control-plane nodes
  ansible.builtin.shell: |
    {{ tarn_list_daemons }} | grep -q controlplane || exit 0
    echo controlplane $(sha256sum /var/lib/tarn/pki/ca.key | cut -c1-8)
  loop: "{{ groups.tarn_nodes }}"
  delegate_to: "{{ item }}"
  run_once: true
  register: tarn_asked
  changed_when: false

- name: Choose the node for an operator's commands
  vars:
    running: "{{ tarn_asked.results | selectattr('stdout', 'search', 'controlplane') | map(attribute='item') }}"
    clusters: "{{ tarn_asked.results | selectattr('stdout', 'search', 'controlplane .') | groupby('stdout') | map('last') | map('join', ', ', 'item') }}"
    members: "{{ ansible_play_hosts | map('extract', hostvars, ['tarn_daemons', 'stdout']) | select }}"
    absent: "{{ (groups.tarn_nodes + groups.tarn_hosts) | difference(ansible_play_hosts) }}"
  run_once: true
  block:
    - name: Found no second cluster
      ansible.builtin.fail:
        msg: >-
          No machine of tarn_nodes has a control plane. A new cluster needs fresh machines, and a run without --limit.
          If the storage hosts have lost their control plane, see `tarn restore --help`.
      when: not running and (members + absent) | length > 0
    - name: Refuse nodes of different clusters
      ansible.builtin.fail:
        msg: "tarn_nodes has machines of different clusters: ({{ clusters | join(') and (') }}). Give each cluster its own inventory."
      when: clusters | length > 1
    - name: Remember that node
      ansible.builtin.set_fact:
        tarn_operator: "{{ (running + groups.tarn_nodes) | first }}"

- name: Compare the daemons with the groups
  ansible.builtin.fail:
    msg: >-
      {{ inventory_hostname }} runs {{ tarn_daemons.stdout_lines | join(' and ') }}, which does not fit its groups
      ({{ group_names | join(', ') }}). The playbooks do not change a machine's role; correct the inventory.
  when:
    - tarn_daemons.stdout != ''
    - (tarn_is_node, tarn_is_host) != ('controlplane' in tarn_daemons.stdout, 'agent' in tarn_daemons.stdout)
