---
- name: Generate and enroll the keys
  ansible.builtin.command:
    cmd: >-
      quorate key rotate /etc/quorate/new-keys {{ '' if saved_keys.stat.exists else '--generate' }}
      --yes --password-file /dev/stdin --authorized-key {{ authorized_key.stdout | quote }}
    stdin: "{{ quorate_new_keys_password }}"
  register: rotation
  no_log: true
  changed_when: true
  failed_when: false

- name: Check the result
  ansible.builtin.import_tasks: result.yml
  vars:
    result: "{{ rotation }}"

- name: Save the offline copy on the control node
  ansible.builtin.import_tasks: offline-copy.yml

- name: Save the commands that register the keys
  ansible.builtin.copy:
    content: "{{ rotation.stdout }}\n"
    dest: "{{ copy_dir }}/register.txt"
    mode: "0644"
  delegate_to: localhost
  become: false

- name: Delete the node's copy
  ansible.builtin.file:
    path: /etc/quorate/new-keys
    state: absent

- name: Explain the remaining steps
  ansible.builtin.debug:
    msg: >-
      Once this playbook has finished, move {{ fetched.dest }} offline, and run the
      commands in register.txt with your manager key. Keep your current signer running until the
      new keys are active.
