---
- name: Identify the cluster
  ansible.builtin.command: quorate status --json
  register: own_status
  changed_when: false

# Each cluster has its own directory, so that no run overwrites the only copy of other keys.
- name: Choose the directory on the control node
  ansible.builtin.set_fact:
    copy_dir: "{{ inventory_dir }}/new-keys-{{ (own_status.stdout | from_json).cluster_id[:8] }}"

- name: Create that directory
  ansible.builtin.file:
    path: "{{ copy_dir }}"
    state: directory
    mode: "0700"
  delegate_to: localhost
  become: false

- name: Look for an earlier copy there
  ansible.builtin.stat:
    path: "{{ copy_dir }}/secret_keys"
  register: earlier_copy
  delegate_to: localhost
  become: false

- name: Read the checksum of this node's copy
  ansible.builtin.stat:
    path: /etc/quorate/new-keys/secret_keys
  register: own_copy

# Failed runs can have left different keys on several nodes, and only one set is the baker's.
- name: Fetch the encrypted keys
  ansible.builtin.fetch:
    src: /etc/quorate/new-keys/secret_keys
    dest: "{{ copy_dir }}/secret_keys{{ '' if is_only_copy | bool else '-' ~ own_copy.stat.checksum[:8] }}"
    flat: true
  vars:
    is_only_copy: >-
      {{ inventory_hostname == inviter and
         earlier_copy.stat.checksum | default(own_copy.stat.checksum) == own_copy.stat.checksum }}
  register: fetched
  no_log: true
