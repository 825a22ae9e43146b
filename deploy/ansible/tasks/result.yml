---
# `no_log` hides why a command failed. Quorate never prints a secret on standard error, so show that.
- name: Fail with the command's own explanation
  ansible.builtin.fail:
    msg: "{{ result.stderr_lines | default('The command could not be run.') }}"
  when: result is not skipped and result.rc | default(1) != 0

- name: Show the command's warnings
  ansible.builtin.debug:
    msg: "{{ quorate_warnings }}"
  vars:
    quorate_warnings: "{{ result.stderr_lines | default([]) | select('match', 'WARNING:') | list }}"
  when: quorate_warnings | length > 0
