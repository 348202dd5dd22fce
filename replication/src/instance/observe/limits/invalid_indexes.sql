-- Up to five invalid indexes, each with the number of all. A concurrent build, rebuild or drop holds this lock on the table throughout.
-- An index of a partitioned table is left out: it is invalid until each partition has its own.
SELECT concat_ws(' ', 'index', count(*) OVER (), encode(convert_to(indexrelid::regclass::text,
  CASE getdatabaseencoding() WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END::name), 'hex'))
FROM pg_index WHERE NOT indisvalid AND (SELECT relkind = 'i' AND relpersistence <> 't' FROM pg_class WHERE oid = indexrelid)
  AND indrelid NOT IN (
    SELECT relation FROM pg_locks JOIN pg_stat_activity USING (pid)
    WHERE locktype = 'relation' AND mode = 'ShareUpdateExclusiveLock' AND granted AND datname = current_database()
      AND backend_type <> 'autovacuum worker')
ORDER BY indexrelid LIMIT 5
