---
# Installs, upgrades and repairs a Quorate cluster. See docs/setups/ansible.md.
#
# A run that has nothing to do changes nothing. No task starts a stopped node, or changes a key that
# is already enrolled, so no run can lift a safety stop.
#
# Secrets travel on standard input. Their tasks need `no_log`, because Ansible would otherwise write
# them to the journal, and pipelining keeps them out of temporary files.
- name: Install Quorate and complete the cluster
  hosts: quorate_nodes:quorate_baker_hosts
  become: true
  gather_facts: false
  # A host that we can't inspect could be part of a running cluster.
  any_errors_fatal: true
  vars:
    ansible_pipelining: true
    is_first_run: "{{ quorate_create_cluster | default(false) | bool }}"
    address: "{{ quorate_address | default(ansible_host) }}"
    node_name: "{{ quorate_name | default(inventory_hostname_short) }}"
    baker_host: "{{ groups.quorate_baker_hosts | first }}"
    members: "{{ groups.quorate_members | default([]) }}"
    # Keys come from the node that invites, so it can't be a voting-only one.
    key_holders: "{{ (members or groups.quorate_nodes) | reject('in', groups.quorate_keyless | default([])) | list }}"
    inviter: "{{ key_holders | first }}"
    newcomers: "{{ groups.quorate_nodes | reject('in', members + [inviter]) | list }}"
  tasks:
    - name: Find out what exists
      ansible.builtin.import_tasks: tasks/inspect.yml

    - name: Install the package
      ansible.builtin.import_tasks: tasks/package.yml

    - name: Create the cluster
      ansible.builtin.import_tasks: tasks/create.yml
      when: inventory_hostname == inviter and members | length == 0

    - name: Add the missing nodes
      ansible.builtin.import_tasks: tasks/join.yml
      when: newcomers | length > 0

    - name: Enroll the first keys
      ansible.builtin.import_tasks: tasks/keys.yml
      when: inventory_hostname == inviter and is_first_run | bool

    - name: Connect the baker
      ansible.builtin.import_tasks: tasks/connect.yml
      when: inventory_hostname == baker_host

- name: Restart the upgraded nodes one at a time
  hosts: quorate_nodes
  become: true
  gather_facts: false
  any_errors_fatal: true
  serial: 1
  tasks:
    - name: Restart the node if it is outdated
      ansible.builtin.import_tasks: tasks/restart.yml
