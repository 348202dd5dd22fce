-- A pool tracks the statements of the protocol itself. Only those of PREPARE, or their placeholders, pin a session.
SELECT 'prepares', NULL, NULL, NULL
 WHERE EXISTS (SELECT FROM pg_catalog.pg_prepared_statement()
                WHERE from_sql OR statement OPERATOR(pg_catalog.~~) '%-- pgstead: stale PREPARE')
