# The request goes to this host's daemon, so an answer also shows that it is back. Warnings are normal during an upgrade.
- name: Wait until every node is reachable, every cluster is healthy, and no finding is an error
  ansible.builtin.command:
    argv: [pgstead, status, --output, json, --server, "{{ pgstead_server }}"]
  vars:
    pgstead_server: "{{ '[' ~ pgstead_host ~ ']' if ':' in pgstead_host else pgstead_host }}:{{ pgstead_port }}"
  delegate_to: "{{ pgstead_admin_host }}"
  register: pgstead_status
  changed_when: false
  until:
    - pgstead_status.rc == 0
    - (pgstead_status.stdout | from_json).nodes | map(attribute='observed.reachable', default=false) is all
    - (pgstead_status.stdout | from_json).clusters | map(attribute='health') | list is subset(['healthy', 'deleted'])
    - "'error' not in (pgstead_status.stdout | from_json).findings | map(attribute='severity')"
  retries: "{{ pgstead_wait_seconds | int // 2 }}"
  delay: 2
