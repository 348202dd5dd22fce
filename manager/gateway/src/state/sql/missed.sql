-- Whether a transaction has committed that an older snapshot did not see. It checks %COUNT% new transactions at most.
SELECT CASE
         WHEN next OPERATOR(pg_catalog.>) ('%XMAX%'::pg_catalog.int8 OPERATOR(pg_catalog.+) %COUNT%) THEN 'missed'
         WHEN EXISTS (SELECT FROM (SELECT pg_catalog.generate_series('%XMAX%'::pg_catalog.int8, next OPERATOR(pg_catalog.-) 1)
                                   UNION ALL SELECT pg_catalog.unnest('{%XIP%}'::pg_catalog.int8[])) AS unseen (id)
                       WHERE COALESCE(pg_catalog.pg_xact_status(id::pg_catalog.text::pg_catalog.xid8), 'committed')
                             OPERATOR(pg_catalog.=) 'committed') THEN 'missed'
         ELSE 'complete'
       END, NULL::pg_catalog.bytea, NULL::pg_catalog.bytea, NULL::pg_catalog.text
  FROM (SELECT pg_catalog.pg_snapshot_xmax(pg_catalog.pg_current_snapshot())::pg_catalog.text::pg_catalog.int8) AS now (next)
