---
# The keys come later, so that the old signer can keep baking until all three nodes are ready.
- name: Set up the first node
  ansible.builtin.command:
    cmd: >-
      quorate setup --yes --no-key --heartbeat-url-file -
      --name {{ node_name | quote }} --address {{ address | quote }}
      --octez-node {{ quorate_octez_node | quote }} --baker {{ quorate_baker | quote }}
    stdin: "{{ quorate_heartbeat_url | default('later') }}"
  register: first_node
  no_log: true
  changed_when: true
  failed_when: false

- name: Check the result
  ansible.builtin.import_tasks: result.yml
  vars:
    result: "{{ first_node }}"
