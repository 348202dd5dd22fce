-- Reads the next {page} sequences after the OID {after}. Each stays locked until the end, so all of them would fill the lock table.
-- One row has the last OID if the page is full. Up to five more have the share that is used, the sequence, and a narrower column.
-- Each OFFSET 0 leaves the planner one index. With old statistics of the catalogs, its own choice is hundreds of times slower.
WITH page AS MATERIALIZED (
  SELECT * FROM pg_sequence WHERE seqrelid > {after} ORDER BY seqrelid LIMIT {page}
), positions AS MATERIALIZED (
  -- Temporary sequences cannot be read, and one that is being altered would make this wait.
  SELECT *, CASE WHEN (SELECT relpersistence FROM pg_class WHERE oid = seqrelid) <> 't' AND seqrelid NOT IN (
    SELECT relation FROM pg_locks WHERE locktype = 'relation' AND mode IN ('ShareRowExclusiveLock', 'AccessExclusiveLock')
      AND database = (SELECT oid FROM pg_database WHERE datname = current_database())
  ) THEN pg_sequence_last_value(seqrelid) END::numeric AS last FROM page
), shares AS (
  SELECT DISTINCT ON (seqrelid) seqrelid, relation, name, CASE WHEN high <= low THEN 100
    ELSE floor(100 * least(1, greatest(0, CASE WHEN seqincrement > 0 THEN last - low ELSE high - last END) / (high - low))) END AS percent
  FROM positions, LATERAL (
    SELECT NULL::oid AS relation, NULL::name AS name, seqmin::numeric AS low, seqmax::numeric AS high WHERE NOT seqcycle
    UNION ALL
    -- The columns that take their values from the sequence, and the foreign keys to them. A small value fits every column.
    SELECT attrelid, attname, greatest(seqmin, -top - 1), least(seqmax, top)
    FROM (
      SELECT refobjid, refobjsubid FROM (SELECT * FROM pg_depend WHERE classid = 'pg_class'::regclass AND objid = seqrelid OFFSET 0) owners
      WHERE refclassid = 'pg_class'::regclass AND refobjsubid > 0
      UNION
      SELECT adrelid, adnum FROM (SELECT * FROM pg_depend WHERE refclassid = 'pg_class'::regclass AND refobjid = seqrelid OFFSET 0) users,
        LATERAL (SELECT * FROM pg_attrdef WHERE oid = objid OFFSET 0) defaults
      WHERE classid = 'pg_attrdef'::regclass
    ) keys (key_table, key_column), LATERAL (
      SELECT key_table, key_column
      UNION ALL
      SELECT conrelid, conkey[array_position(confkey, key_column::int2)]
      FROM (SELECT * FROM pg_depend WHERE refclassid = 'pg_class'::regclass AND refobjid = key_table AND refobjsubid = key_column OFFSET 0) users,
        LATERAL (SELECT * FROM pg_constraint WHERE oid = objid OFFSET 0) constraints
      WHERE classid = 'pg_constraint'::regclass AND confrelid = key_table
    ) columns (of_table, of_column), LATERAL (
      SELECT attrelid, attname, (SELECT CASE coalesce(nullif(typbasetype, 0), oid) WHEN 21 THEN 32767 WHEN 23 THEN 2147483647 END
        FROM pg_type WHERE oid = atttypid) AS top
      FROM pg_attribute WHERE attrelid = of_table AND attnum = of_column OFFSET 0
    ) widths
    WHERE abs(last) > 16000 AND CASE WHEN seqincrement > 0 THEN top < seqmax ELSE -top - 1 > seqmin END
  ) bounds
  WHERE last IS NOT NULL ORDER BY seqrelid, percent DESC, relation NULLS FIRST
)
SELECT 'more ' || max(seqrelid) FROM page HAVING count(*) = {page}
UNION ALL
(SELECT concat_ws(' ', 'sequence', percent, encode(convert_to(seqrelid::regclass::text, encoding), 'hex'),
    encode(convert_to(relation::regclass::text, encoding), 'hex'), encode(convert_to(quote_ident(name), encoding), 'hex'))
  FROM shares, (SELECT CASE getdatabaseencoding() WHEN 'SQL_ASCII' THEN 'SQL_ASCII' ELSE 'UTF8' END::name AS encoding) names
  WHERE percent > 0 ORDER BY percent DESC, seqrelid LIMIT 5)
