---
- name: Copy the package
  ansible.builtin.copy:
    src: "{{ quorate_package }}"
    dest: /var/cache/quorate.deb
    mode: "0644"
  register: package_copy

# A node can join only its own version, and the others can't restart until it has joined.
- name: Keep a replacement apart from an upgrade
  when: inventory_hostname in members and newcomers | length > 0 and not (ansible_check_mode and package_copy is changed)
  block:
    - name: Read the package's version
      ansible.builtin.command: dpkg-deb --field /var/cache/quorate.deb Version
      register: package_version
      check_mode: false
      changed_when: false

    - name: Require the running version
      ansible.builtin.assert:
        that: package_version.stdout.split('-')[0] == hostvars[inviter].node_status.version
        fail_msg: >-
          Replace the missing node with the package of version
          {{ hostvars[inviter].node_status.version }} first, and upgrade afterward.
        quiet: true

- name: Install the package
  ansible.builtin.apt:
    deb: /var/cache/quorate.deb
  environment:
    # needrestart must not restart the baker either.
    NEEDRESTART_SUSPEND: "1"
  # A dry run hasn't copied the package.
  when: not (ansible_check_mode and package_copy is changed)
