---
- name: Require the whole inventory
  ansible.builtin.assert:
    that:
      - (groups.quorate_nodes + groups.quorate_baker_hosts) | difference(ansible_play_hosts) | length == 0
      - groups.quorate_nodes | length == 3
      - groups.quorate_baker_hosts | length == 1
    fail_msg: The playbook needs three nodes and one baker host, and must see them all. Don't use --limit.
    quiet: true

- name: Look for a node
  ansible.builtin.stat:
    path: /etc/quorate/node.toml
    get_checksum: false
  register: node_config

- name: Look for a load balancer
  ansible.builtin.stat:
    path: /etc/quorate/haproxy.cfg
    get_checksum: false
  register: load_balancer

- name: Look for new keys that an interrupted run has left
  ansible.builtin.stat:
    path: /etc/quorate/new-keys/secret_keys
    get_checksum: false
  register: saved_keys

- name: Note whether the node has them
  ansible.builtin.group_by:
    key: quorate_with_saved_keys
  when: saved_keys.stat.exists
  changed_when: false

- name: Inspect the existing node
  when: node_config.stat.exists
  block:
    - name: Read its status
      ansible.builtin.command: quorate status --json
      register: status_command
      check_mode: false
      changed_when: false
      failed_when: false

    - name: Leave a stopped node to the operator
      ansible.builtin.assert:
        that: status_command.rc == 0
        fail_msg: >-
          This node isn't running, perhaps on purpose, so nothing was changed. Run `quorate check`
          there. To have it replaced, reimage the machine or run `quorate erase`.
        quiet: true

    - name: Parse its status
      ansible.builtin.set_fact:
        node_status: "{{ status_command.stdout | from_json }}"

    - name: Note whether it is in a cluster
      ansible.builtin.group_by:
        key: quorate_members
      when: node_status.me is not none
      changed_when: false

- name: Note whether the host has yet to be set up
  ansible.builtin.group_by:
    key: quorate_new
  when: >-
    (inventory_hostname in groups.quorate_nodes and inventory_hostname not in members) or
    (inventory_hostname == baker_host and is_first_run | bool and not load_balancer.stat.exists)
  changed_when: false

- name: Note whether the node is voting-only
  ansible.builtin.group_by:
    key: quorate_keyless
  when: >-
    quorate_voting_only | default(false) | bool or
    (inventory_hostname in members and
     (node_status.nodes | selectattr('id', 'eq', node_status.me) | first).votes_only)
  changed_when: false

- name: Refuse to create a cluster unasked, or a second one
  ansible.builtin.assert:
    that:
      - is_first_run | bool
      - not load_balancer.stat.exists
    fail_msg: >-
      No node is in a cluster, so nothing was changed. For a first installation, on a baker host that
      has never been connected, pass `-e quorate_create_cluster=true`. If you have lost your nodes,
      follow recovery.md instead, because a new cluster could double sign.
    quiet: true
  when: members | length == 0

- name: Require a single working cluster
  ansible.builtin.assert:
    that:
      - node_status.cluster_id == hostvars[members[0]].node_status.cluster_id
      - node_status.may_fail is not none
    fail_msg: >-
      This node has no quorum, or is in a different cluster from {{ members[0] }}, so nothing was
      changed. Run `quorate check` there.
    quiet: true
  when: inventory_hostname in members

- name: Require the secret for one way of obtaining the keys
  ansible.builtin.assert:
    that: (quorate_new_keys_password is defined) != (quorate_secret_key is defined)
    fail_msg: Set either quorate_new_keys_password to create new keys, or quorate_secret_key to import one.
    quiet: true
  when: inventory_hostname == inviter and is_first_run | bool

- name: Require a role if the replaced node's is unknown
  ansible.builtin.assert:
    that: >-
      quorate_voting_only is defined or
      hostvars[inviter].node_status.nodes | map(attribute='votes_only_known', default=false) is all
    fail_msg: >-
      The cluster can't tell whether the missing node was voting-only. Set quorate_voting_only for
      this host: true keeps your secret keys off it, and false sends them.
    quiet: true
  when: members | length > 0 and inventory_hostname in newcomers
