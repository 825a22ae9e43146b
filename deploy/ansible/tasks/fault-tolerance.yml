---
- name: Wait for fault tolerance
  ansible.builtin.command: quorate status --json
  register: health
  until: health.rc == 0 and ((health.stdout | from_json).may_fail or 0) > 0
  retries: 30
  delay: 2
  check_mode: false
  changed_when: false
