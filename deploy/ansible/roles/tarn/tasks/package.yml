- name: Copy the package
  ansible.builtin.copy:
    src: "{{ tarn_package }}"
    dest: "{{ tarn_copy }}"
    mode: "0644"

- name: Install the package
  ansible.builtin.shell: |
    set -e
    new=$(dpkg-deb --field {{ tarn_copy }} Version)
    set -- $(dpkg-query --show --showformat '${db:Status-Status} ${Version}' tarn 2>/dev/null)
    [ "$*" != "installed $new" ] || exit 0
    if dpkg --compare-versions "$2" gt "$new"; then
      echo "This machine has tarn $2, and there is no downgrade to $new." >&2
      exit 1
    fi
    dpkg --install {{ tarn_copy }}
  register: tarn_installed
  changed_when: tarn_installed.stdout != ''
