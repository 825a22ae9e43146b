---
# Copy this file, and see docs/setups/ansible.md for the variables. Keep the secrets in Ansible Vault.
quorate_nodes:
  hosts:
    paris:
      ansible_host: 10.0.0.1
    berlin:
      ansible_host: 10.0.0.2
    ohio:
      ansible_host: 10.0.0.3

quorate_baker_hosts:
  hosts:
    baker:
      ansible_host: 10.0.0.10

all:
  vars:
    quorate_package: /path/to/quorate.deb
    quorate_octez_node: 10.0.0.10
    quorate_baker: tz1...
