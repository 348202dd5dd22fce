-- Describes the server for the comparison of an adoption or an import. The fields are those of `Running`.
WITH RECURSIVE logins AS (
  SELECT oid, rolname, rolpassword FROM pg_authid WHERE rolcanlogin AND rolname !~ '^pgstead_'
), memberships (login, of) AS (
  -- As in pg_hba.conf, a superuser is a member only of the roles that were granted to it.
  SELECT oid, oid FROM logins
  UNION SELECT login, roleid FROM memberships JOIN pg_auth_members ON member = of
), roles AS MATERIALIZED (
  SELECT rolname, rolpassword LIKE 'md5%' AS is_md5, array_agg(pg_get_userbyid(of)::text) AS groups
  FROM logins JOIN memberships ON login = oid GROUP BY 1, 2
), databases AS (
  SELECT datname FROM pg_database WHERE datallowconn
), lines AS (
  SELECT ordinality, json_build_object(
    'number', line_number, 'kind', type, 'method', auth_method,
    'roles', CASE WHEN 'all' <> ALL (user_name) THEN ARRAY(
      SELECT DISTINCT rolname FROM roles, unnest(user_name) AS word
      WHERE CASE left(word, 1) WHEN '+' THEN substr(word, 2) = ANY (groups) WHEN '/' THEN rolname ~ substr(word, 2) ELSE rolname = word END) END,
    'databases', CASE WHEN 'all' <> ALL (database) THEN ARRAY(
      SELECT DISTINCT datname FROM databases, unnest(database) AS word
      WHERE CASE left(word, 1) WHEN '/' THEN datname ~ substr(word, 2) ELSE datname = word AND word <> 'replication' END) END,
    'has_sameuser', 'sameuser' = ANY (database), 'has_samerole', database && '{samerole,samegroup}',
    'addresses', CASE WHEN netmask IS NOT NULL THEN
      ARRAY[host(address::inet & netmask::inet), host(address::inet | ~ netmask::inet)] END,
    'has_host_name', netmask IS NULL AND address <> 'all',
    'needs_certificate', EXISTS (SELECT FROM unnest(options) AS option WHERE option LIKE 'clientcert=%')) AS line
  FROM pg_hba_file_rules() WITH ORDINALITY WHERE error IS NULL AND type <> 'local' AND database <> '{replication}'
)
SELECT json_build_object(
  'settings', (:settings),
  'built_in', (SELECT json_object_agg(lower(name), current_setting(name)) FROM pg_settings WHERE source = 'default' OR setting = boot_val),
  'roles', (SELECT coalesce(json_object_agg(rolname, json_build_object('is_md5', is_md5, 'groups', groups)), '{}') FROM roles),
  'databases', ARRAY(TABLE databases),
  'lines', ARRAY(SELECT line FROM lines ORDER BY ordinality),
  'has_tls', current_setting('ssl')::bool,
  'clients', ARRAY(
    SELECT DISTINCT jsonb_build_object('role', usename, 'database', datname, 'address', host(client_addr), 'uses_tls', coalesce(ssl, false))
    FROM pg_stat_activity LEFT JOIN pg_stat_ssl USING (pid)
    WHERE backend_type = 'client backend' AND usename IS NOT NULL AND datname IS NOT NULL AND application_name !~ '^(pgstead|Patroni)'),
  'consumer_slots', ARRAY(
    SELECT slot_name FROM pg_replication_slots LEFT JOIN pg_stat_replication ON pid = active_pid
    WHERE NOT temporary AND (slot_type = 'logical' OR state = 'streaming' AND replay_lsn IS NULL AND write_lsn IS NOT NULL)
      AND slot_name !~ '^pgstead'),
  'logical_slots', ARRAY(
    SELECT slot_name FROM pg_replication_slots WHERE slot_type = 'logical' AND NOT temporary AND wal_status <> 'lost'),
  'idle_slots', ARRAY(SELECT slot_name FROM pg_replication_slots WHERE NOT active AND slot_name !~ '^pgstead'),
  'has_tablespaces', EXISTS (SELECT FROM pg_tablespace WHERE spcname !~ '^pg_'))
