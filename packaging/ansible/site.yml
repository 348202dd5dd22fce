# Installs or upgrades the hosts of the group `pgstead`. A failure on one host stops the play before the next.
- name: Run pgstead
  hosts: pgstead
  serial: 1
  become: true
  gather_facts: false
  roles:
    - pgstead
