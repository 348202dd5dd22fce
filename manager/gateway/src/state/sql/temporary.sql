-- One row if any session of this database has temporary objects. 2615 is pg_namespace.
SELECT 'temporary', NULL::pg_catalog.bytea, NULL::pg_catalog.bytea, NULL::pg_catalog.text
 WHERE EXISTS (SELECT FROM pg_catalog.pg_namespace n JOIN pg_catalog.pg_depend ON refobjid OPERATOR(pg_catalog.=) n.oid
                WHERE refclassid OPERATOR(pg_catalog.=) '2615' AND pg_catalog.pg_is_other_temp_schema(n.oid))
