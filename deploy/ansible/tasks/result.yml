---
# `no_log` hides why a command failed. Quorate never prints a secret on standard error, so show that.
- name: Fail with the command's own explanation
  ansible.builtin.fail:
    msg: "{{ result.stderr_lines | default('The command could not be run.') }}"
  when: result is not skipped and result.rc | default(1) != 0
