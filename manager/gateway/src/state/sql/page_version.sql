-- The version of the next rows of one catalog: the id at which the page ends, its size, and a text that changes with each change to its rows.
SELECT 'page', '%CATALOG%'::pg_catalog.bytea, NULL::pg_catalog.bytea,
       pg_catalog.concat(CASE WHEN pg_catalog.count(*) OPERATOR(pg_catalog.=) %ROWS% THEN pg_catalog.max(id) ELSE '%UPTO%' END, ' ',
                         pg_catalog.count(*), ' ',
                         pg_catalog.count(*) FILTER (WHERE counts), ' ', pg_catalog.sum(stamp) FILTER (WHERE counts))
  FROM (SELECT %ID%, xmin::pg_catalog.text::pg_catalog.int8, %FILTER% FROM pg_catalog.%CATALOG%
         WHERE %ID% OPERATOR(pg_catalog.>) '%AFTER%' AND %ID% OPERATOR(pg_catalog.<=) '%UPTO%' ORDER BY 1 LIMIT %ROWS%)
       AS page (id, stamp, counts)
