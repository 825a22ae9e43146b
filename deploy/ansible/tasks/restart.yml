---
# Asking the node, instead of using a handler, lets a run finish an upgrade that was interrupted.
- name: Check the node
  ansible.builtin.command: quorate check --json
  register: check
  check_mode: false
  changed_when: false
  failed_when: check.stdout == ''

- name: Finish the upgrade
  when: "'restart_pending' in (check.stdout | from_json).reports[0].findings | map(attribute='code')"
  block:
    - name: Wait until the cluster can spare the node
      ansible.builtin.import_tasks: fault-tolerance.yml

    - name: Restart the node
      ansible.builtin.systemd:
        name: quorate
        state: restarted

    - name: Wait until the node is back
      ansible.builtin.import_tasks: fault-tolerance.yml

    # The next node's check for fault tolerance would otherwise come too early to see it.
    - name: Give a hung disk time to appear in the status
      ansible.builtin.wait_for:
        timeout: 10
