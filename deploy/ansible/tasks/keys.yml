---
- name: List the cluster's keys
  ansible.builtin.command: quorate status --json
  register: cluster
  check_mode: false
  changed_when: false

# The list includes disabled keys, so this never runs again for a key that has been stopped.
- name: Obtain the keys
  when: (cluster.stdout | from_json)['keys'] | length == 0 or saved_keys.stat.exists
  block:
    - name: Create the baker's authorized key
      ansible.builtin.command: quorate connect --request-key --yes
      delegate_to: "{{ baker_host }}"
      register: authorized_key
      changed_when: true

    - name: Create new keys
      ansible.builtin.import_tasks: new-keys.yml
      when: quorate_secret_key is not defined

    # The key is refused until the old signer's attestations are a minute old.
    - name: Import the current key
      ansible.builtin.command:
        cmd: >-
          quorate key add --yes --baker {{ quorate_baker | quote }} --secret-key-file /dev/stdin
          --authorized-key {{ authorized_key.stdout | quote }}
        stdin: "{{ quorate_secret_key | string }}"
      register: imported
      no_log: true
      changed_when: true
      failed_when: false
      when: quorate_secret_key is defined
      until: imported.rc != 1 or imported.attempts | default(0) >= 15
      retries: 20
      delay: 6

    - name: Check the result
      ansible.builtin.import_tasks: result.yml
      vars:
        result: "{{ imported }}"
