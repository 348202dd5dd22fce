-- One page of the user's code in one catalog, without the members of extensions. A source gives either text or a parsed tree.
-- Printing a tree locks its tables, so only trees that call set_config (2078) are printed. The others yield the names that they use.
SELECT 'timeout', NULL::pg_catalog.bytea, NULL::pg_catalog.bytea, pg_catalog.set_config('lock_timeout', '100', true)
UNION ALL
SELECT language, pg_catalog.convert_to(name, 'SQL_ASCII'),
       pg_catalog.convert_to(CASE
         WHEN EXISTS (SELECT FROM pg_catalog.pg_depend
                       WHERE classid OPERATOR(pg_catalog.=) class AND objid OPERATOR(pg_catalog.=) owner
                         AND deptype OPERATOR(pg_catalog.=) 'e' OFFSET 0) THEN NULL
         WHEN tree IS NULL THEN body
         WHEN tree OPERATOR(pg_catalog.~~) '%:funcid 2078 %' THEN %PRINT%
         ELSE (SELECT pg_catalog.string_agg(pg_catalog.concat(pg_catalog.quote_ident(COALESCE(
                        (SELECT proname FROM pg_catalog.pg_proc
                          WHERE oid OPERATOR(pg_catalog.=) found[2]::pg_catalog.oid AND found[1] OPERATOR(pg_catalog.=) 'func'),
                        (SELECT relname FROM pg_catalog.pg_class WHERE oid OPERATOR(pg_catalog.=) found[2]::pg_catalog.oid))),
                        CASE WHEN found[1] OPERATOR(pg_catalog.=) 'func' THEN '()' END), ',')
                 FROM pg_catalog.regexp_matches(tree, ':(func|rel)id ([0-9]+)', 'g') AS found)
       END, 'SQL_ASCII'),
       id::pg_catalog.text
  FROM (SELECT *, pg_catalog.sum(pg_catalog.octet_length(body)) OVER (ORDER BY id ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING)
          FROM (SELECT * FROM (%SOURCE%) AS source (id, class, owner, name, language, body, tree)
                 WHERE id OPERATOR(pg_catalog.>) '%AFTER%' ORDER BY id LIMIT 256) AS next)
       AS page (id, class, owner, name, language, body, tree, bytes_before)
-- The gateway serves no other session while it scans a page.
 WHERE COALESCE(bytes_before, 0) OPERATOR(pg_catalog.<) 262144
