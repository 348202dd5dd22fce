//! Runs statements in a superuser's transaction with only the rights of an owner.
//!
//! Almost any DDL and any loaded row can call a user's function. Such a function could undo `SET ROLE`. From a `SECURITY DEFINER`
//! function, it could leave a deferred trigger or a held cursor for the superuser's commit. `ANALYZE` evaluates an index expression as
//! the table's owner in a security-restricted operation, which forbids all of that, and then undoes every setting. So each owner gets a
//! temporary table with one row, whose index expression executes the statement.

use crate::remote::quote_literal;

/// Creates the functions below. `DISCARD TEMP` removes them.
///
/// An owner may lack the rights on its object's schema, if a superuser has given it the object. `as_owner` lends them for the statement,
/// and fails if more objects than expected appear. `plain_rights` removes the grants that today's default privileges have added.
pub(super) const FUNCTIONS: &str = "CREATE TEMP TABLE task (statement text);
    GRANT SELECT, DELETE ON pg_temp.task TO PUBLIC;
    CREATE FUNCTION pg_temp.work() RETURNS int LANGUAGE plpgsql AS $$ DECLARE todo text; BEGIN
      DELETE FROM pg_temp.task RETURNING statement INTO todo;
      IF FOUND THEN EXECUTE todo; END IF;
      RETURN 0;
    END $$;
    CREATE FUNCTION pg_temp.gate(int) RETURNS int IMMUTABLE LANGUAGE plpgsql AS 'BEGIN RETURN pg_temp.work(); END';
    CREATE FUNCTION pg_temp.owned(who oid, place oid) RETURNS SETOF oid LANGUAGE sql AS
      'SELECT objid FROM pg_shdepend s JOIN pg_depend d USING (classid, objid)
       WHERE (s.refclassid, s.refobjid, s.deptype, d.refclassid, d.refobjid) = (1260, who, ''o'', 2615, place)';
    CREATE FUNCTION pg_temp.as_owner(owner text, schema text, new_max int, todo text, replication_role text) RETURNS void LANGUAGE plpgsql AS $$
    DECLARE
      who oid := quote_ident(owner)::regrole;
      place oid := (SELECT oid FROM pg_namespace WHERE nspname = schema);
      gate text := 'pg_temp.as_' || who;
      lent text := (SELECT string_agg(one, ', ') FROM unnest(ARRAY['USAGE', 'CREATE']) one WHERE NOT has_schema_privilege(who, place, one));
      earlier oid[];
    BEGIN
      IF to_regclass(gate) IS NULL THEN
        EXECUTE format('CREATE TEMP TABLE %1$s AS SELECT 1 AS n; CREATE INDEX ON %1$s (pg_temp.gate(n)); ALTER TABLE %1$s OWNER TO %2$I', gate, owner);
      END IF;
      IF lent IS NOT NULL THEN
        earlier := ARRAY(SELECT pg_temp.owned(who, place));
        EXECUTE format('GRANT %s ON SCHEMA %I TO %I', lent, schema, owner);
      END IF;
      TRUNCATE pg_temp.task;
      INSERT INTO pg_temp.task VALUES (todo);
      PERFORM set_config('session_replication_role', replication_role, false);
      IF (SELECT relowner FROM pg_class WHERE oid = gate::regclass) = who THEN EXECUTE 'ANALYZE ' || gate; END IF;
      SET session_replication_role = replica;
      IF EXISTS (SELECT FROM pg_temp.task) THEN RAISE 'the statement did not run as role %', owner; END IF;
      IF lent IS NOT NULL THEN
        EXECUTE format('REVOKE %s ON SCHEMA %I FROM %I', lent, schema, owner);
        IF lent ~ 'CREATE' AND (SELECT count(*) FROM (SELECT pg_temp.owned(who, place) EXCEPT SELECT unnest(earlier)) added) > new_max THEN
          RAISE 'it creates other objects in schema %, where role % may not create any', schema, owner;
        END IF;
      END IF;
    END $$;
    CREATE FUNCTION pg_temp.plain_rights(address json) RETURNS void LANGUAGE plpgsql AS $$ DECLARE made record; BEGIN
      IF NOT EXISTS (SELECT FROM pg_default_acl) THEN RETURN; END IF;
      FOR made IN SELECT word, owner::regrole, (pg_identify_object(classid, objid, 0)).identity,
          (SELECT string_agg(DISTINCT ', ' || grantee::regrole, '') FROM aclexplode(acl) WHERE grantee <> 0) AS grantees
        FROM json_to_record(address) a (type text, object_names text[], object_args text[]), pg_get_object_address(type, object_names, object_args),
          LATERAL (SELECT 'TABLE', relowner, relacl FROM pg_class WHERE (tableoid, oid) = (classid, objid)
            UNION ALL SELECT 'ROUTINE', proowner, proacl FROM pg_proc WHERE (tableoid, oid) = (classid, objid)
            UNION ALL SELECT 'TYPE', typowner, typacl FROM pg_type WHERE (tableoid, oid) = (classid, objid)
            UNION ALL SELECT 'SCHEMA', nspowner, nspacl FROM pg_namespace WHERE (tableoid, oid) = (classid, objid)) o (word, owner, acl)
        WHERE acl IS NOT NULL
      LOOP
        EXECUTE format('REVOKE ALL ON %1$s %2$s FROM PUBLIC%3$s; GRANT ALL ON %1$s %2$s TO %4$s%5$s', made.word, made.identity, made.grantees,
          made.owner, CASE WHEN made.word IN ('ROUTINE', 'TYPE') THEN ', PUBLIC' END);
      END LOOP;
    END $$;
    GRANT EXECUTE ON FUNCTION pg_temp.work(), pg_temp.gate(int) TO PUBLIC";

/// For statements that call users' functions, whose bodies often leave out the schema.
pub(super) const USUAL_PATH: &str = "SET search_path = pg_catalog, \"$user\", public, pg_temp;";

/// The SQL that runs `statements` as `owner`. They may create `new_max` objects in `schema`, not counting indexes.
/// The owner's functions do not escape triggers and foreign keys.
pub(super) fn as_owner(owner: &str, schema: &str, new_max: u8, statements: &str) -> String {
    // With exact types, no function that an owner has added to `pg_temp` fits better.
    let [owner, schema, statements] = [owner, schema, statements].map(quote_literal);
    format!("SELECT pg_temp.as_owner({owner}::text, {schema}::text, {new_max}, {statements}::text, 'origin'::text);")
}

pub(super) fn plain_rights(address: &str) -> String {
    format!("SELECT pg_temp.plain_rights({}::json);", quote_literal(address))
}
