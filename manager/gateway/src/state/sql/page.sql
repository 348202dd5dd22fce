-- The user's code in one page of a catalog, without the members of extensions. A source gives either text or a parsed tree.
-- Printing a tree locks its tables, so only trees that call set_config (2078) are printed. All trees yield the objects that they use.
-- A user's object appears as o and its OID, because a rename does not change the tree.
SELECT 'timeout', NULL::pg_catalog.bytea, NULL::pg_catalog.bytea, pg_catalog.set_config('lock_timeout', '100', true)
UNION ALL
SELECT language, pg_catalog.convert_to(name, 'SQL_ASCII'),
       pg_catalog.convert_to(CASE
         WHEN class IS NOT NULL AND EXISTS (SELECT FROM pg_catalog.pg_depend
                       WHERE classid OPERATOR(pg_catalog.=) class AND objid OPERATOR(pg_catalog.=) owner
                         AND deptype OPERATOR(pg_catalog.=) 'e' OFFSET 0) THEN NULL
         WHEN tree IS NULL THEN body
         ELSE pg_catalog.concat(CASE WHEN tree OPERATOR(pg_catalog.~~) '%:funcid 2078 %' THEN %PRINT% END, ';',
              (SELECT pg_catalog.string_agg(pg_catalog.concat(
                        CASE WHEN found[2]::pg_catalog.oid OPERATOR(pg_catalog.>) '16383' THEN pg_catalog.concat('o', found[2])
                             ELSE (SELECT pg_catalog.quote_ident(proname) FROM pg_catalog.pg_proc
                                    WHERE oid OPERATOR(pg_catalog.=) found[2]::pg_catalog.oid) END,
                        CASE WHEN found[1] OPERATOR(pg_catalog.<>) 'rel' THEN '()' END), ',')
                 FROM pg_catalog.regexp_matches(tree, ':(func|aggfno|winfno|rel)id (?!2078 )([0-9]+)', 'g') AS found))
       END, 'SQL_ASCII'),
       pg_catalog.concat(id, ' ', object, ' ', total)
  FROM (SELECT *, pg_catalog.count(*) OVER (),
               pg_catalog.sum(pg_catalog.octet_length(COALESCE(tree, body))) OVER (ORDER BY id ROWS BETWEEN UNBOUNDED PRECEDING AND 1 PRECEDING)
          FROM (%SOURCE% ORDER BY 1 LIMIT %ROWS%) AS source (id, class, owner, object, name, language, body, tree))
       AS page (id, class, owner, object, name, language, body, tree, total, bytes_before)
-- The gateway serves no other session while it scans the answer.
 WHERE COALESCE(bytes_before, 0) OPERATOR(pg_catalog.<) 262144
