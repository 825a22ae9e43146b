---
# The exit code of `check` also covers minor problems, which a correct installation can have while
# it waits for its keys.
- name: Judge the findings by their severity
  vars:
    serious: >-
      {{ (verdict.stdout | from_json).reports | map(attribute='findings') | flatten |
         selectattr('cost', 'in', ['stake', 'now', 'soon']) | map(attribute='what') | list
         if verdict.stdout else ['The check could not run. ' ~ verdict.stderr] }}
  block:
    # A node or a baker that has just restarted needs a moment.
    - name: Run the check
      ansible.builtin.command: quorate check --json
      register: verdict
      until: serious | length == 0 or verdict.attempts | default(0) >= 5
      retries: 10
      delay: 6
      check_mode: false
      changed_when: false
      failed_when: false

    - name: Report the serious problems
      ansible.builtin.fail:
        msg: "{{ serious + ['Run `quorate check` on this host to see the fixes.'] }}"
      when: serious | length > 0

    - name: Point out a secret key that is left on the baker host
      ansible.builtin.debug:
        msg: "{{ [item.what, item.next] + item.commands }}"
      loop: >-
        {{ (verdict.stdout | from_json).reports | map(attribute='findings') | flatten |
           selectattr('code', 'eq', 'secret_in_backup') | list }}
      loop_control:
        label: "{{ item.code }}"
