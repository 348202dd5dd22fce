- name: List the nodes
  ansible.builtin.command: pgstead node list --output json
  delegate_to: "{{ pgstead_admin_host }}"
  register: pgstead_nodes
  changed_when: false
  until: pgstead_nodes.rc == 0
  retries: "{{ pgstead_wait_seconds | int // 2 }}"
  delay: 2

# A token is a change to the deployment, so only a host that it lacks gets one.
- name: Join with a new token
  when: >-
    pgstead_nodes.stdout | from_json | selectattr('name', 'eq', pgstead_name) | selectattr('host', 'eq', pgstead_host)
    | list | length == 0
  block:
    - name: Create a token
      ansible.builtin.command: pgstead token create --ttl 10m --output json
      delegate_to: "{{ pgstead_admin_host }}"
      register: pgstead_token
      changed_when: true
      no_log: true

    - name: Join
      ansible.builtin.command:
        cmd: pgstead node join --token - --output json
        stdin: "{{ (pgstead_token.stdout | from_json).token }}"
      register: pgstead_join
      changed_when: pgstead_join.rc == 0 and (pgstead_join.stdout | from_json).changed
      no_log: true
  rescue:
    - name: Say why the host has not joined
      ansible.builtin.fail:
        msg: "{{ pgstead_join.stderr | default(pgstead_token.stderr) }}"
