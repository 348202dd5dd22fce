\if :n = 0
SET app.tenant_id = 'WRITER';
\endif
\set n :n + 1
INSERT INTO written (writer, n) VALUES ('WRITER', :n);
