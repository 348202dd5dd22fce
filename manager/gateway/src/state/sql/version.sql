-- The sum of the versions of all pages of one catalog. The system's own objects end at 16383.
SELECT 'version', '%CATALOG%'::pg_catalog.bytea, NULL::pg_catalog.bytea,
       pg_catalog.concat(pg_catalog.count(*), ' ', pg_catalog.sum(xmin::pg_catalog.text::pg_catalog.int8))
  FROM pg_catalog.%CATALOG% WHERE oid OPERATOR(pg_catalog.>) '16383'
