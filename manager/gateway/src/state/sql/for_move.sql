-- The part of a session's state that only a move needs.
SELECT CASE WHEN from_sql THEN 'sql_statement' ELSE 'statement' END, pg_catalog.textsend(name), pg_catalog.textsend(statement),
       pg_catalog.concat(EXTRACT(epoch FROM prepare_time), ' ', pg_catalog.array_to_string(parameter_types::pg_catalog.oid[], ' '))
  FROM pg_catalog.pg_prepared_statements
UNION ALL
SELECT 'had_temporary', NULL, NULL, NULL WHERE pg_catalog.pg_my_temp_schema() OPERATOR(pg_catalog.<>) '0'
UNION ALL
SELECT 'lsn', NULL, NULL, pg_catalog.concat(CASE WHEN pg_catalog.pg_is_in_recovery() THEN pg_catalog.pg_last_wal_replay_lsn()
                                                 ELSE pg_catalog.pg_current_wal_flush_lsn() END)
