pgstead_config: |
  # Ansible writes this file.
  name = {{ pgstead_name | to_json }}
  host = {{ pgstead_host | to_json }}
  port = {{ pgstead_port }}
  region = {{ pgstead_region | string | to_json }}
  zone = {{ pgstead_zone | string | to_json }}
  data_dir = "/var/lib/pgstead"
  run_as = "postgres"
  {{ pgstead_more_config }}
pgstead_cache: /var/cache/pgstead-ansible

# Builds can have the same version, so checksums tell them apart.
pgstead_wanted: "{{ pgstead_copy.checksum }} {{ pgstead_config | hash('sha256') }}"
pgstead_done: "{{ pgstead_stamp.content | default('') | b64decode }}"
pgstead_differs: "{{ pgstead_done != pgstead_wanted }}"
pgstead_installs: "{{ not pgstead_done.startswith(pgstead_copy.checksum) }}"
pgstead_restarts: "{{ pgstead_differs | bool and 'ActiveState=active' in pgstead_daemon.stdout_lines }}"
