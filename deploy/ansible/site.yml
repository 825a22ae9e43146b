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
    # A node's name must start with a letter, so an IP address can't serve as one.
    is_listed_by_address: "{{ inventory_hostname is match('[0-9.]+$|.*:') }}"
    name_from_address: "node-{{ inventory_hostname[-27:] | regex_replace('[.:]', '-') }}"
    node_name: "{{ quorate_name | default(name_from_address if is_listed_by_address | bool else inventory_hostname_short) }}"
    baker_host: "{{ groups.quorate_baker_hosts | first }}"
    # `group_by` lists the hosts as they respond, so take their order from the inventory.
    members: "{{ groups.quorate_nodes | select('in', groups.quorate_members | default([])) | list }}"
    # Keys come from the node that invites, so it can't be a voting-only one.
    key_holders: "{{ (members or groups.quorate_nodes) | reject('in', groups.quorate_keyless | default([])) | list }}"
    # An interrupted run must continue on the node that has saved the new keys.
    inviter: "{{ (key_holders | select('in', groups.quorate_with_saved_keys | default([])) | list or key_holders) | first }}"
    newcomers: "{{ groups.quorate_nodes | reject('in', members + [inviter]) | list }}"
  tasks:
    - name: Find out what exists
      ansible.builtin.import_tasks: tasks/inspect.yml

    - name: Install the package
      ansible.builtin.import_tasks: tasks/package.yml

    - name: Report the hosts that a real run would set up
      ansible.builtin.debug:
        msg: A real run would set this host up.
      changed_when: true
      when: ansible_check_mode and 'quorate_new' in group_names

    # Each of the remaining steps needs the result of the previous one.
    - name: End a dry run
      ansible.builtin.meta: end_play
      when: ansible_check_mode

    - name: Create the cluster
      ansible.builtin.import_tasks: tasks/create.yml
      when: inventory_hostname == inviter and members | length == 0

    - name: Add the missing nodes
      ansible.builtin.import_tasks: tasks/join.yml
      when: newcomers | length > 0

    - name: Fetch the new keys that an interrupted run has left
      ansible.builtin.import_tasks: tasks/offline-copy.yml
      when: saved_keys.stat.exists

    - name: Explain what to do with them
      ansible.builtin.debug:
        msg: >-
          Move {{ fetched.dest }} offline. If its keys are registered, delete /etc/quorate/new-keys on
          this node. Otherwise, a run with quorate_create_cluster finishes the installation.
      when:
        - saved_keys.stat.exists
        - not (inventory_hostname == inviter and is_first_run | bool and quorate_secret_key is not defined)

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
      when: not (ansible_check_mode and 'quorate_new' in group_names)

- name: Check the installation
  hosts: quorate_nodes:quorate_baker_hosts
  become: true
  gather_facts: false
  tasks:
    - name: Require a host without serious problems
      ansible.builtin.import_tasks: tasks/verify.yml
      when: not (ansible_check_mode and 'quorate_new' in groups)
