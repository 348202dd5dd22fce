- name: Check the play
  ansible.builtin.assert:
    that:
      - ansible_play_batch | length == 1
      - not ansible_check_mode
      - pgstead_package is defined and pgstead_first_host is defined and pgstead_host is defined
    fail_msg: "Expected `serial: 1`, no --check, and the variables pgstead_package, pgstead_first_host and pgstead_host."
    quiet: true

- name: Create the directories
  ansible.builtin.file:
    path: "{{ item }}"
    state: directory
    mode: "0755"
  loop: [/etc/pgstead, "{{ pgstead_cache }}"]

- name: Copy the package
  ansible.builtin.copy:
    src: "{{ pgstead_package }}"
    dest: "{{ pgstead_cache }}/pgstead.deb"
    mode: "0644"
  register: pgstead_copy

- name: Read what the last complete run installed
  ansible.builtin.slurp:
    src: "{{ pgstead_cache }}/done"
  register: pgstead_stamp
  failed_when: false

- name: See whether the daemon runs
  ansible.builtin.command: systemctl show --property ActiveState,MainPID pgstead
  register: pgstead_daemon
  changed_when: false

- name: Wait before the daemon restarts
  ansible.builtin.include_tasks: wait.yml
  when: pgstead_restarts | bool

- name: Install Postgres
  ansible.builtin.apt:
    name: "{{ pgstead_postgres_packages }}"
    update_cache: "{{ pgstead_installs }}"

- name: Write node.toml
  ansible.builtin.copy:
    content: "{{ pgstead_config }}"
    dest: /etc/pgstead/node.toml
    mode: "0600"
  diff: false

# The module apt would skip a build with the same version.
- name: Install the package, which restarts a running daemon
  ansible.builtin.command: apt-get install --yes --reinstall {{ pgstead_cache }}/pgstead.deb
  environment:
    DEBIAN_FRONTEND: noninteractive
  when: pgstead_installs | bool
  changed_when: true

# A host's policy-rc.d can forbid packages to restart services.
- name: See whether the package has restarted the daemon
  ansible.builtin.command: systemctl show --property ActiveState,MainPID pgstead
  register: pgstead_daemon_now
  changed_when: false
  when: pgstead_restarts | bool

- name: Restart the daemon otherwise
  ansible.builtin.systemd_service:
    name: pgstead
    state: restarted
  when: pgstead_restarts | bool and pgstead_daemon_now.stdout == pgstead_daemon.stdout

- name: Create the deployment
  ansible.builtin.command: pgstead init --output json
  when: inventory_hostname == pgstead_first_host
  register: pgstead_init
  changed_when: pgstead_init.rc == 0 and (pgstead_init.stdout | from_json).changed

- name: Join the deployment
  ansible.builtin.include_tasks: join.yml
  when: inventory_hostname != pgstead_first_host

- name: Start the daemon
  ansible.builtin.systemd_service:
    name: pgstead
    state: started
    enabled: true

- name: Wait before the next host
  ansible.builtin.include_tasks: wait.yml
  when: pgstead_differs | bool

# This comes last, so that the next run completes an interrupted one.
- name: Note what is installed
  ansible.builtin.copy:
    content: "{{ pgstead_wanted }}"
    dest: "{{ pgstead_cache }}/done"
    mode: "0644"
  when: pgstead_differs | bool

- name: Apply the spec file after the last host
  when: pgstead_spec | length > 0 and inventory_hostname == ansible_play_hosts_all[-1]
  block:
    # The file may have secret settings.
    - name: Apply the spec file
      ansible.builtin.command:
        argv: "{{ ['pgstead', 'apply', '-', '--yes', '--output', 'json'] + pgstead_apply_options }}"
        stdin: "{{ lookup('ansible.builtin.file', pgstead_spec) }}"
      delegate_to: "{{ pgstead_admin_host }}"
      register: pgstead_apply
      changed_when: pgstead_apply.stdout | default('') is search('"changed". *true')
      no_log: true
  rescue:
    - name: Say why the spec file was not applied
      ansible.builtin.fail:
        msg: "{{ pgstead_apply.stderr | default('') or 'pgstead apply failed. Run it by hand with ' ~ pgstead_spec }}"
