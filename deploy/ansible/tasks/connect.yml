---
# `connect` can start a baker and disable its signer, so it must not run again once it has succeeded.
# It creates the load balancer first, which is why a failure needs its own marker.
- name: Look for an unfinished attempt
  ansible.builtin.stat:
    path: /etc/quorate/ansible-connecting
  register: unfinished

- name: Report a first run that didn't finish
  ansible.builtin.fail:
    msg: >-
      An earlier run failed to connect the baker. Repeat it with quorate_create_cluster. If you have
      run `quorate connect` yourself since then, delete /etc/quorate/ansible-connecting instead.
  when: unfinished.stat.exists and not is_first_run | bool

- name: Connect the baker for the first time
  when: is_first_run | bool and (not load_balancer.stat.exists or unfinished.stat.exists)
  block:
    - name: Mark the attempt
      ansible.builtin.file:
        path: /etc/quorate/ansible-connecting
        state: touch
        mode: "0644"

    - name: Start the load balancer and update the wallet
      ansible.builtin.command:
        cmd: >-
          quorate connect --yes
          {{ hostvars[inviter].quorate_address | default(hostvars[inviter].ansible_host) | default(inviter) | quote }}
      changed_when: true

    - name: Remove the marker
      ansible.builtin.file:
        path: /etc/quorate/ansible-connecting
        state: absent
