//! Compares the schemas of two sides. Versions of Postgres print one definition differently, so unequal texts alone prove nothing. Each
//! side notes its definitions, and a difference counts if the writer's has changed since and the reader's has not.

use super::error::Result;
use super::session::Session;
use super::suspension::SUSPENDED;
use super::tables::{of_users, relations};
use std::collections::BTreeMap;

const KIND: &str = "definition";
const DOING: &str = "read the schema";

#[derive(Clone, PartialEq, Eq, Debug)]
struct Definition {
    now: String,
    noted: String,
}

type Shape = BTreeMap<String, Definition>;

/// An expression for an object's owner and the privileges of other roles.
fn access(owner: &str, acl: &str) -> String {
    format!(
        "{owner}::regrole, CASE WHEN {acl} IS NOT NULL THEN (SELECT string_agg(item::text, ',' ORDER BY item::text) FROM unnest({acl}) item
           WHERE item::text !~ '^pgstead_link_' AND split_part(item::text, '=', 1) <> split_part(item::text, '/', 2)) END"
    )
}

/// The query for each object's name, and a hash of its definition.
fn objects() -> String {
    let (relations, functions) = (relations(), of_users("pg_proc", "pronamespace"));
    let (types, schemas) = (of_users("pg_type", "typnamespace"), of_users("pg_namespace", "oid"));
    let [of_relation, of_function, of_type, of_schema] =
        [("relowner", "relacl"), ("proowner", "proacl"), ("typowner", "typacl"), ("nspowner", "nspacl")]
            .map(|(owner, acl)| access(owner, acl));
    format!(
        "WITH c AS MATERIALIZED {relations}, t AS (SELECT * FROM {types} t WHERE typtype IN ('d', 'e', 'r'))
         SELECT DISTINCT ON (1) name COLLATE \"C\" AS name, md5(definition) AS hash FROM (
           SELECT format('relation %s', oid::regclass), concat(relkind, relpersistence, relrowsecurity, reloptions, {of_relation},
             pg_get_expr(relpartbound, oid), CASE WHEN relkind IN ('v', 'm') THEN pg_get_viewdef(oid) END,
             (SELECT ROW(seqincrement, seqmin, seqmax, seqcycle) FROM pg_sequence WHERE seqrelid = oid)) FROM c WHERE relkind NOT IN ('i', 'I')
           UNION ALL SELECT format('column %s %s of %s', attname, format_type(atttypid, atttypmod), c.oid::regclass),
             concat(attnotnull, attidentity, attacl, pg_get_expr(adbin, adrelid)) FROM c JOIN pg_attribute ON attrelid = c.oid
             LEFT JOIN pg_attrdef ON (adrelid, adnum) = (attrelid, attnum) WHERE attnum > 0 AND NOT attisdropped AND relkind IN ('r', 'p', 'c', 'f')
           UNION ALL SELECT format('index %s', indexrelid::regclass), pg_get_indexdef(indexrelid) FROM c JOIN pg_index ON indrelid = c.oid WHERE indisvalid
           UNION ALL SELECT format('constraint %s on %s', conname, CASE conrelid WHEN 0 THEN contypid::regtype::text ELSE conrelid::regclass::text END),
             pg_get_constraintdef(oid) FROM pg_constraint WHERE contype <> 'n' AND coninhcount = 0 AND conparentid = 0
             AND (conrelid IN (SELECT oid FROM c) OR contypid IN (SELECT oid FROM t))
           UNION ALL SELECT format('trigger %s on %s', tgname, c.oid::regclass), concat(tgenabled, pg_get_triggerdef(g.oid)) FROM c
             JOIN pg_trigger g ON tgrelid = c.oid WHERE NOT tgisinternal OR tgconstraint = 0
           UNION ALL SELECT format('forced row security on %s', oid::regclass), '' FROM c WHERE relforcerowsecurity
           UNION ALL SELECT format('policy %s on %s', polname, c.oid::regclass), concat(polcmd, polpermissive, polroles::regrole[],
             pg_get_expr(polqual, polrelid), pg_get_expr(polwithcheck, polrelid)) FROM c JOIN pg_policy ON polrelid = c.oid
           UNION ALL SELECT format('rule %s on %s', rulename, c.oid::regclass), pg_get_ruledef(r.oid) FROM c
             JOIN pg_rewrite r ON ev_class = c.oid WHERE rulename <> '_RETURN'
           UNION ALL SELECT format('function %s', oid::regprocedure), concat(proacl IS NULL, {of_function},
             CASE WHEN prokind <> 'a' THEN regexp_replace(pg_get_functiondef(oid), '\\n SET search_path [^\\n]*', '') END) FROM {functions} p
             WHERE oid NOT IN (SELECT objid FROM pg_depend WHERE classid = 'pg_proc'::regclass AND deptype = 'i')
           UNION ALL SELECT format('type %s', oid::regtype), concat(typnotnull, typdefault, {of_type}) FROM t
           UNION ALL SELECT format('value %L of type %s', enumlabel, enumtypid::regtype), '' FROM t JOIN pg_enum ON enumtypid = t.oid
           UNION ALL SELECT format('schema %s', nspname), concat({of_schema}) FROM {schemas} n
           UNION ALL SELECT 'the set of default privileges', coalesce(string_agg(line, ',' ORDER BY line), '')
             FROM (SELECT concat(defaclrole::regrole, defaclnamespace::regnamespace, defaclobjtype, defaclacl) FROM pg_default_acl) d (line)
           UNION ALL SELECT format('extension %s', extname), '' FROM pg_extension
         ) objects (name, definition)"
    )
}

/// Notes this side's definitions as the ones that both sides agree on.
pub async fn note(session: &Session) -> Result<()> {
    let (link, objects) = (&session.link, objects());
    let replace = format!(
        "DELETE FROM {link}.notes WHERE kind = '{KIND}'; INSERT INTO {link}.notes SELECT '{KIND}', * FROM ({objects}) o"
    );
    session.run(DOING, &replace).await
}

async fn read(session: &Session) -> Result<Shape> {
    let mut noted = session.notes(KIND).await?;
    let entry = |[name, now]: [String; 2]| {
        let definition = Definition { now, noted: noted.remove(&name).unwrap_or_default() };
        (name, definition)
    };
    Ok(session.rows(DOING, &objects()).await?.into_iter().map(entry).collect())
}

/// Lists the differences. If there are none, the present definitions become the noted ones.
pub async fn differences(writer: &Session, reader: &Session) -> Result<Vec<String>> {
    let (mut wanted, mut held) = tokio::try_join!(read(writer), read(reader))?;
    for name in reader.notes(SUSPENDED).await?.keys() {
        wanted.remove(name);
        held.remove(name);
    }
    let found = compare(&wanted, &held);
    if found.is_empty() {
        let changed =
            || wanted.iter().filter(|(_, definition)| definition.now != definition.noted).map(|(name, _)| name);
        for (session, shape) in [(writer, &wanted), (reader, &held)] {
            let notes = changed().filter_map(|name| Some(session.noting(KIND, name, &shape.get(name)?.now)));
            session.run_all(DOING, &notes.collect::<Vec<_>>()).await?;
        }
    }
    Ok(found)
}

fn compare(writer: &Shape, reader: &Shape) -> Vec<String> {
    // A new version quotes the names that have become keywords.
    let bare = |name: &String| name.replace('"', "");
    let [of_writer, of_reader] =
        [writer, reader].map(|shape| shape.iter().map(|(name, of)| (bare(name), of)).collect::<BTreeMap<_, _>>());
    let changed = writer.iter().filter_map(|(name, wanted)| match of_reader.get(&bare(name)) {
        None => Some(format!("{name} is missing on the subscriber")),
        Some(held) if wanted.now != held.now && wanted.now != wanted.noted && held.now == held.noted => {
            Some(format!("{name} has changed only on the publisher"))
        }
        Some(_) => None,
    });
    // A new database has the schema `public`, and its spec can name extensions.
    let is_harmless = |name: &str| name == "schema public" || name.starts_with("extension ");
    let extra = reader.keys().filter(|name| !of_writer.contains_key(&bare(name)) && !is_harmless(name));
    changed.chain(extra.map(|name| format!("{name} exists only on the subscriber"))).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn shape(name: &str, noted: &str, now: &str) -> Shape {
        [(name.to_string(), Definition { now: now.into(), noted: noted.into() })].into()
    }

    #[test]
    fn a_change_counts_until_the_reader_has_changed_too() {
        let count = |writer, reader| compare(&shape("v", "old 15", writer), &shape("v", "old 17", reader)).len();
        assert_eq!([count("old 15", "old 17"), count("new 15", "old 17"), count("new 15", "new 17")], [0, 1, 0]);
    }

    #[test]
    fn names_must_match_except_for_their_quotes() {
        assert_eq!(compare(&shape("public.json", "", ""), &shape("public.\"json\"", "", "")), [""; 0]);
        assert_eq!(compare(&shape("a", "", ""), &shape("b", "", "")).len(), 2);
    }
}
