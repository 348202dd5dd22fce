-- One row of words for each counter, then up to three for what holds vacuum back, oldest first. It takes no transaction ID.
-- Names and identifiers may be in any database's encoding, so they are hexadecimal. No statement or application name is read.
WITH counters AS (
  (SELECT 'xids' AS kind, age(datfrozenxid) AS age, datfrozenxid AS oldest, 'autovacuum_freeze_max_age' AS setting, datname
    FROM pg_database WHERE datconnlimit <> -2 ORDER BY 2 DESC, datallowconn DESC, datname LIMIT 1)
  UNION ALL
  (SELECT 'multixacts', mxid_age(datminmxid), datminmxid, 'autovacuum_multixact_freeze_max_age', datname
    FROM pg_database WHERE datconnlimit <> -2 ORDER BY 2 DESC, datallowconn DESC, datname LIMIT 1)
), holders (age, rank, since, kind, pid, name, database) AS (
  SELECT age(transaction), 0, prepared, 'prepared', 0, gid, database::text FROM pg_prepared_xacts
  UNION ALL
  SELECT greatest(age(xmin), age(catalog_xmin)), CASE slot_type WHEN 'logical' THEN 1 ELSE 2 END,
    CASE WHEN NOT active THEN '-infinity'::timestamptz END,
    CASE WHEN slot_type = 'physical' AND active THEN 'feedback' ELSE 'slot' END, coalesce(active_pid, 0), slot_name::text, database::text
  FROM pg_replication_slots
  UNION ALL
  -- Every snapshot is as old as the oldest open transaction, so the owner of that transaction ranks first. A vacuum holds nothing back.
  SELECT greatest(age(backend_xid), age(backend_xmin)), CASE WHEN age(backend_xid) >= coalesce(age(backend_xmin), 0) THEN 0 ELSE 3 END,
    CASE WHEN backend_type <> 'walsender' THEN xact_start END,
    CASE WHEN backend_type = 'walsender' THEN 'sender' ELSE 'session' END, pid, usename::text, datname::text
  FROM pg_stat_activity
  WHERE pid <> pg_backend_pid() AND leader_pid IS NULL AND backend_type <> 'autovacuum worker'
    AND pid NOT IN (SELECT pid FROM pg_stat_progress_vacuum)
)
SELECT concat_ws(' ', kind, greatest(age, 0), (oldest::text::bigint + age) % 4294967296, current_setting(setting),
  encode(replace(datname, '\', '\\')::bytea, 'hex')) FROM counters
UNION ALL
-- A file holds 52352 members of multixacts, and 82040 files hold all 2^32 of them. Postgres 19 has no such limit.
SELECT 'members ' || count(*) * 100 / 82040 FROM pg_ls_dir('pg_multixact/members') WHERE current_setting('server_version_num')::int < 190000
UNION ALL
(SELECT DISTINCT ON (age) concat_ws(' ', kind, age, pid, encode(replace(coalesce(name, ''), '\', '\\')::bytea, 'hex'),
  encode(replace(coalesce(database, ''), '\', '\\')::bytea, 'hex'))
  -- Ordinary work in progress is nothing to end.
  FROM holders WHERE age >= 1000000 OR age > 0 AND since < now() - interval '10 s' ORDER BY age DESC, rank, since LIMIT 3)
