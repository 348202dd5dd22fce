-- Applies settings in their order. A custom setting that has its value already keeps its source, such as the role's default.
SELECT pg_catalog.count(CASE
         WHEN name OPERATOR(pg_catalog.!~~) '%.%' OR (pg_catalog.current_setting(name, true) OPERATOR(pg_catalog.=) value) IS NOT TRUE
         THEN pg_catalog.set_config(name, value, false) END)
  FROM (SELECT pg_catalog.convert_from(pg_catalog.decode(pg_catalog.unnest($1::pg_catalog.text[]), 'hex'), 'SQL_ASCII'),
               pg_catalog.convert_from(pg_catalog.decode(pg_catalog.unnest($2::pg_catalog.text[]), 'hex'), 'SQL_ASCII'))
       AS setting (name, value)
