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

- name: Move the offline copy to the control node
  vars:
    # Each cluster has its own directory, so that no run overwrites the only copy of other keys.
    copy_dir: "{{ inventory_dir }}/new-keys-{{ (cluster.stdout | from_json).cluster_id[:8] }}"
  block:
    - name: Create a private directory
      ansible.builtin.file:
        path: "{{ copy_dir }}"
        state: directory
        mode: "0700"
      delegate_to: localhost
      become: false

    - name: Fetch the encrypted keys
      ansible.builtin.fetch:
        src: /etc/quorate/new-keys/secret_keys
        dest: "{{ copy_dir }}/secret_keys"
        flat: true
      no_log: true

    - name: Save the commands that register them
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
          Once this playbook has finished, move {{ copy_dir }}/secret_keys offline, and run the
          commands in register.txt with your manager key. Keep your current signer running until the
          new keys are active.
