---
- name: Invite the new machines
  when: inventory_hostname == inviter
  vars:
    # Naming the nodes keeps a member that is merely unreachable from being replaced.
    present: "{{ members | map('extract', hostvars, ['node_status', 'me']) | list }}"
    missing: "{{ node_status.nodes | default([]) | map(attribute='id') | reject('in', present) | list }}"
  block:
    - name: Create an invitation
      ansible.builtin.command:
        cmd: >-
          quorate invite --yes {{ missing | join(' ') }}
      register: invitation
      no_log: true
      changed_when: true
      failed_when: false

    - name: Check the result
      ansible.builtin.import_tasks: result.yml
      vars:
        result: "{{ invitation }}"

- name: Join the cluster
  ansible.builtin.command:
    cmd: >-
      quorate join --yes --code-file - --name {{ node_name | quote }} --address {{ address | quote }}
      {{ '--signer none' if quorate_voting_only | default(false) | bool else '' }}
    stdin: "{{ hostvars[inviter].invitation.stdout }}"
  when: inventory_hostname in newcomers
  register: joined
  no_log: true
  changed_when: true
  failed_when: false

# The join command is as valuable as the keys. A used invitation stays, so that its keys still arrive.
- name: Look for an open invitation
  ansible.builtin.command: quorate status --json
  when: inventory_hostname == inviter
  register: after_join
  changed_when: false

- name: Revoke the open invitation
  ansible.builtin.command: quorate invite --cancel
  when:
    - inventory_hostname == inviter
    - "'open_invitation' in (after_join.stdout | from_json).problems | map(attribute='code')"
  changed_when: true

- name: Check the result
  ansible.builtin.import_tasks: result.yml
  vars:
    result: "{{ joined }}"
