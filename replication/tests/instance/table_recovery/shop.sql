-- The objects that the tests drop and recover. A superuser runs this in the database `app`.
CREATE ROLE clerk;
CREATE ROLE "odd; ""role'";
CREATE EXTENSION citext;
CREATE SCHEMA shop AUTHORIZATION app;
GRANT USAGE ON SCHEMA shop TO clerk;
SET ROLE app;
SET search_path = shop, public;
CREATE TYPE state AS ENUM ('new', 'paid');
CREATE FUNCTION is_positive(int) RETURNS bool IMMUTABLE RETURN $1 > 0;
CREATE DOMAIN amount AS int CHECK (is_positive(VALUE));
CREATE TYPE place AS (town text, zip amount);
CREATE FUNCTION stamp() RETURNS trigger LANGUAGE plpgsql AS 'BEGIN NEW.note = ''stamped''; RETURN NEW; END';
REVOKE EXECUTE ON FUNCTION stamp() FROM PUBLIC;
CREATE TABLE customers (id serial PRIMARY KEY, mail citext UNIQUE);
INSERT INTO customers (mail) VALUES ('A@x'), ('b@x');
CREATE TABLE orders (
    id bigint GENERATED ALWAYS AS IDENTITY PRIMARY KEY, gone int, number serial UNIQUE, customer int REFERENCES customers,
    state state DEFAULT 'new', history state[], total amount, doubled int GENERATED ALWAYS AS (total * 2) STORED, ship place,
    ratio float8, note text CHECK (note <> ''), paper xml, at timestamptz, code char(4)
) WITH (fillfactor = 90);
ALTER TABLE orders DROP gone;
INSERT INTO orders (customer, history, total, ship, ratio, note, paper, at, code)
    SELECT 1 + n % 2, '{new,paid}', n, ('Ulm', n)::place, 1.0 / n, CASE WHEN n % 3 > 0 THEN E'tab\t\\.\n\\N ü' END, 'a<b/>', now(), 'x'
    FROM generate_series(1, 500) n;
UPDATE orders SET note = (SELECT string_agg(md5(n::text), '') FROM generate_series(1, 2000) n) WHERE id = 1;
ALTER TABLE orders ADD CONSTRAINT small CHECK (total < 10) NOT VALID;
CREATE INDEX by_note ON orders (md5(note)) WHERE is_positive(total);
CREATE STATISTICS orders_stats ON customer, state FROM orders;
CREATE TRIGGER stamp BEFORE INSERT ON orders FOR EACH ROW EXECUTE FUNCTION stamp();
CREATE POLICY paid ON orders TO clerk USING (state = 'paid');
ALTER TABLE orders ENABLE ROW LEVEL SECURITY, FORCE ROW LEVEL SECURITY, REPLICA IDENTITY FULL;
COMMENT ON TABLE orders IS E'it''s;\n-- Name: x';
COMMENT ON COLUMN orders.note IS 'a note';
COMMENT ON INDEX orders_pkey IS 'the key';
COMMENT ON CONSTRAINT orders_note_check ON orders IS 'not empty';
GRANT SELECT ON orders TO clerk WITH GRANT OPTION;
GRANT UPDATE (note) ON orders TO "odd; ""role'";
GRANT USAGE ON orders_number_seq TO clerk;
REVOKE INSERT ON orders FROM app;
CREATE TABLE lines (id bigint CONSTRAINT of_order REFERENCES orders);
CREATE VIEW open_orders AS SELECT id FROM orders;
CREATE VIEW first_order AS SELECT min(id) FROM open_orders;
GRANT SELECT ON open_orders TO clerk;
CREATE MATERIALIZED VIEW mails AS SELECT mail FROM customers;
CREATE UNIQUE INDEX ON mails (mail);
CREATE TABLE events (day int, state state, customer int REFERENCES customers, note text, PRIMARY KEY (day, state)) PARTITION BY RANGE (day);
CREATE TABLE events_early PARTITION OF events FOR VALUES FROM (0) TO (10);
CREATE TABLE late PARTITION OF events DEFAULT PARTITION BY HASH (state);
CREATE TABLE late_0 PARTITION OF late FOR VALUES WITH (MODULUS 2, REMAINDER 0);
CREATE TABLE late_1 PARTITION OF late FOR VALUES WITH (MODULUS 2, REMAINDER 1);
CREATE INDEX ON events (note);
INSERT INTO events SELECT n, state, 1 FROM generate_series(0, 29) n, unnest(enum_range(NULL::state)) state;
CREATE TRIGGER stamp BEFORE INSERT ON events FOR EACH ROW EXECUTE FUNCTION stamp();
CREATE TABLE animals (name text NOT NULL);
CREATE TABLE dogs (bark int) INHERITS (animals);
INSERT INTO animals VALUES ('cat');
INSERT INTO dogs VALUES ('rex', 3);
CREATE UNLOGGED TABLE cache (id serial);
CREATE TABLE nothing ();
INSERT INTO nothing DEFAULT VALUES;
CREATE TABLE "a.b ""c"";'$$\" ("x y;" int PRIMARY KEY);
INSERT INTO "a.b ""c"";'$$\" VALUES (1);
RESET ROLE;
SET ROLE clerk;
GRANT SELECT ON orders TO "odd; ""role'";
RESET ROLE;
-- Its owner may not create tables in the schema.
CREATE TABLE given (id serial PRIMARY KEY);
ALTER TABLE given OWNER TO clerk;
INSERT INTO given DEFAULT VALUES;
SET client_min_messages = error;
CREATE PUBLICATION feed FOR TABLE orders;
RESET search_path;
