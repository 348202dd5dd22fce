# docs/start/ansible.md explains these. `pgstead_package`, `pgstead_first_host` and `pgstead_host` have no default.
pgstead_name: "{{ inventory_hostname_short }}"
pgstead_port: 7480
pgstead_region: default
pgstead_zone: default
pgstead_more_config: ""
pgstead_postgres_packages: [postgresql]
pgstead_spec: ""
pgstead_apply_options: []
pgstead_admin_host: "{{ pgstead_first_host }}"
pgstead_wait_seconds: 300
