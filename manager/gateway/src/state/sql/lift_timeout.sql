-- Turns statement_timeout off for this transaction, and returns its value in milliseconds.
SELECT pg_catalog.concat('timeout_ms,,,',
         (EXTRACT(epoch FROM pg_catalog.current_setting('statement_timeout')::pg_catalog.interval) OPERATOR(pg_catalog.*) 1000)::pg_catalog.int8),
       pg_catalog.set_config('statement_timeout', '0', true)
