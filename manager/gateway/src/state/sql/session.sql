-- The state of this session. convert_to(.., 'SQL_ASCII') gives the server's bytes, and textsend gives the client's.
-- It calls the functions behind pg_settings, pg_locks and pg_cursors, because Postgres would expand each view for every probe.
SELECT CASE WHEN source OPERATOR(pg_catalog.=) 'session' THEN 'setting' ELSE 'default' END,
       pg_catalog.convert_to(name, 'SQL_ASCII'), pg_catalog.convert_to(setting, 'SQL_ASCII'),
       CASE WHEN name OPERATOR(pg_catalog.=) 'synchronous_commit' THEN reset_val END
  FROM pg_catalog.pg_show_all_settings()
 WHERE source OPERATOR(pg_catalog.=) 'session' OR name OPERATOR(pg_catalog.~~) '%.%'
    OR name OPERATOR(pg_catalog.=) 'synchronous_commit'
UNION ALL
-- The text says whether an empty value hides the login's. Only a local reset shows that value, and only a placeholder is sure to allow it.
SELECT 'custom', bytes, pg_catalog.convert_to(value, 'SQL_ASCII'),
       CASE WHEN value OPERATOR(pg_catalog.=) '' AND 'NO_SHOW_ALL' OPERATOR(pg_catalog.=) ANY (pg_catalog.pg_settings_get_flags(name))
            THEN (pg_catalog.set_config(name, NULL, true) OPERATOR(pg_catalog.<>) '')::pg_catalog.text END
  FROM (SELECT bytes, name, pg_catalog.current_setting(name, true)
          FROM (SELECT pg_catalog.decode(pg_catalog.unnest('{%NAMES%}'::pg_catalog.text[]), 'hex')) AS asked (bytes),
               pg_catalog.convert_from(bytes, 'SQL_ASCII') AS name OFFSET 0) AS custom (bytes, name, value)
 WHERE value IS NOT NULL
UNION ALL
SELECT 'users', pg_catalog.convert_to(SESSION_USER, 'SQL_ASCII'),
       CASE WHEN pg_catalog.current_setting('role') OPERATOR(pg_catalog.=) 'none' THEN 'none'
            ELSE pg_catalog.convert_to(CURRENT_USER, 'SQL_ASCII') END,
       pg_catalog.to_regrole(pg_catalog.quote_ident(SESSION_USER))::pg_catalog.oid::pg_catalog.text
UNION ALL
-- An extension has changed the user without SET ROLE.
SELECT 'unknown', NULL, NULL, NULL
 WHERE pg_catalog.current_setting('role') OPERATOR(pg_catalog.=) 'none' AND CURRENT_USER OPERATOR(pg_catalog.<>) SESSION_USER
UNION ALL
SELECT 'channel', pg_catalog.textsend(channel), NULL, NULL FROM pg_catalog.pg_listening_channels() AS channel
UNION ALL
SELECT 'locks', NULL, NULL, NULL
 WHERE EXISTS (SELECT FROM pg_catalog.pg_lock_status()
                WHERE locktype OPERATOR(pg_catalog.=) 'advisory' AND pid OPERATOR(pg_catalog.=) pg_catalog.pg_backend_pid())
UNION ALL
SELECT 'cursors', NULL, NULL, NULL WHERE EXISTS (SELECT FROM pg_catalog.pg_cursor() WHERE is_holdable)
UNION ALL
-- 2615 is pg_namespace.
SELECT 'temporary', NULL, NULL, NULL
 WHERE pg_catalog.pg_my_temp_schema() OPERATOR(pg_catalog.<>) '0'
   AND EXISTS (SELECT FROM pg_catalog.pg_depend
                WHERE refclassid OPERATOR(pg_catalog.=) '2615' AND refobjid OPERATOR(pg_catalog.=) pg_catalog.pg_my_temp_schema())
