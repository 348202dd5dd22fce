//! Compares the copy's objects with the running cluster, and reports what would come back. It changes nothing.

use super::choice::{Choice, Roots, choose};
use super::dump::Entry;
use super::rows::{self, Relation};
use super::session::{Result, Session, oid_array};
use crate::remote::{quote_identifier, quote_literal};
use pgstead_types::Bytes;
use pgstead_types::backups::{LeftOut, RecoveryReport, Returned};
use serde::Deserialize;
use std::collections::{BTreeMap, BTreeSet};

const PG_CLASS: u32 = 1259;
const PG_LARGEOBJECT: u32 = 2613;
/// More obstacles than these mostly repeat one cause.
const OBSTACLES_MAX: usize = 20;

/// Gives a 1 or a 0 for each address in the setting `pgstead.asked`. An object of another kind also takes the name.
const LOOK_UP: &str = "DO $$ DECLARE a record; answer text := ''; BEGIN
      FOR a IN SELECT * FROM json_to_recordset(current_setting('pgstead.asked')::json) r (type text, object_names text[], object_args text[]) LOOP
        BEGIN
          PERFORM pg_get_object_address(a.type, a.object_names, a.object_args);
          RAISE wrong_object_type; -- The error releases the object's lock.
        EXCEPTION
          WHEN wrong_object_type OR lock_not_available THEN answer := answer || '1';
          WHEN undefined_object OR undefined_table OR undefined_column OR undefined_function OR invalid_schema_name THEN answer := answer || '0';
        END;
      END LOOP;
      PERFORM set_config('pgstead.asked', answer, true);
    END $$; SELECT current_setting('pgstead.asked')";

/// The columns and defaults of other tables that depend on the taken objects. `CASCADE` drops them, and a dump has no entry for them.
const OF_OTHER_TABLES: &str = "SELECT DISTINCT i.type AS kind, i.identity AS name,
      CASE WHEN f.oid IS NULL THEN format('ALTER TABLE %s ADD %I %s;', attrelid::regclass, attname, format_type(atttypid, atttypmod))
        ELSE format('ALTER TABLE ONLY %s ALTER %I SET DEFAULT %s;', attrelid::regclass, attname, pg_get_expr(adbin, adrelid)) END AS sql,
      ARRAY[to_json(pg_identify_object_as_address('pg_class'::regclass, attrelid, 0))::text,
        to_json(pg_identify_object_as_address(classid, objid, objsubid))::text] AS addresses
    FROM (SELECT class, id FROM taken UNION SELECT 'pg_type'::regclass, unnest(ARRAY[t.oid, typarray]) FROM pg_type t
        WHERE (t.tableoid, t.oid) IN (TABLE taken) OR ('pg_class'::regclass::oid, typrelid) IN (TABLE taken)) used
      JOIN pg_depend ON (refclassid, refobjid, deptype) = (class, id, 'n') LEFT JOIN pg_attrdef f ON (f.tableoid, f.oid) = (classid, objid)
      JOIN pg_attribute ON (attrelid, attnum) = (coalesce(adrelid, objid), coalesce(adnum, objsubid))
      JOIN pg_class c ON c.oid = attrelid AND relkind IN ('r', 'p') AND (f.oid IS NOT NULL OR classid = c.tableoid),
      pg_identify_object(classid, objid, objsubid) i
    WHERE (c.tableoid, c.oid) NOT IN (SELECT class, id FROM taken) ORDER BY 1 DESC, 2";

#[derive(Deserialize)]
struct OfOtherTable {
    kind: String,
    name: String,
    sql: String,
    /// Of the table, and of its column or default.
    addresses: [String; 2],
}

async fn look_up(cluster: Session<'_>, addresses: &[&str]) -> Result<Vec<bool>> {
    let ask = format!("SET LOCAL pgstead.asked = {}; {LOOK_UP}", quote_literal(&format!("[{}]", addresses.join(","))));
    let answer = cluster.run("look for the objects in the cluster", &ask).await?.concat();
    Ok((0..addresses.len()).map(|place| answer.as_bytes().get(place) != Some(&b'0')).collect())
}

async fn list_lost_columns(
    copy: Session<'_>,
    cluster: Session<'_>,
    plan: &Plan,
    left_out: &mut Vec<LeftOut>,
) -> Result {
    let (classes, oids): (Vec<u32>, Vec<u32>) =
        plan.taken.iter().map(|at| (plan.entries[*at].class, plan.entries[*at].oid)).unzip();
    let taken =
        format!("WITH taken (class, id) AS (SELECT * FROM unnest({}, {}))", oid_array(&classes), oid_array(&oids));
    let others: Vec<OfOtherTable> =
        copy.rows("list the dependent columns", &format!("{taken} {OF_OTHER_TABLES}")).await?;
    let addresses = Vec::from_iter(others.iter().flat_map(|other| &other.addresses).map(String::as_str));
    let found = look_up(cluster, &addresses).await?;
    for (OfOtherTable { kind, name, sql, .. }, found) in others.into_iter().zip(found.chunks(2)) {
        if found == [true, false] && !left_out.iter().any(|one| one.kind == kind && one.name == name) {
            left_out.push(LeftOut { kind, name, sql });
        }
    }
    Ok(())
}

/// A publication of all tables, or of a schema, sends the loaded rows. Its subscribers may still have the old ones, or lack the table.
async fn list_publications(cluster: Session<'_>, plan: &Plan, left_out: &mut Vec<LeftOut>) -> Result {
    let tables = plan.relations.iter().filter(|one| one.kind == 'r' && !one.is_unlogged);
    let schemas = Vec::from_iter(BTreeSet::from_iter(tables.map(|one| quote_literal(&one.schema)))).join(", ");
    let query = format!(
        "SELECT DISTINCT pubname FROM unnest(ARRAY[{schemas}]::text[]) place, pg_publication p WHERE pubinsert AND (puballtables
           OR p.oid IN (SELECT pnpubid FROM pg_publication_namespace JOIN pg_namespace s ON s.oid = pnnspid WHERE nspname = place))"
    );
    for name in cluster.run("list the publications", &query).await? {
        let name = format!("{name} (it sends the loaded rows, so each subscriber needs empty tables of these names)");
        left_out.push(LeftOut { kind: "subscribers of publication".into(), name, sql: String::new() });
    }
    Ok(())
}

pub(super) struct Plan {
    pub entries: Vec<Entry>,
    pub taken: BTreeSet<usize>,
    pub relations: Vec<Relation>,
}

impl Plan {
    pub fn has(&self, kind: &str) -> bool {
        self.taken.iter().any(|at| self.entries[*at].kind == kind)
    }
}

pub(super) async fn make(
    copy: Session<'_>,
    cluster: Session<'_>,
    entries: Vec<Entry>,
    roots: &Roots,
    is_renamed: bool,
) -> Result<(Plan, RecoveryReport)> {
    let (doing, is_whole) = ("compare the objects with the cluster", matches!(roots, Roots::Database));
    let mut in_cluster = BTreeMap::<usize, bool>::new();
    let Choice { taken, left_out, mut obstacles, .. } = loop {
        let choice = choose(&entries, roots, is_renamed, &in_cluster);
        if choice.unknown.is_empty() {
            break choice;
        }
        let addresses =
            Vec::from_iter(choice.unknown.iter().filter_map(|at| Some(entries[*at].object.as_ref()?.address.as_str())));
        let found = look_up(cluster, &addresses).await?;
        in_cluster.extend(choice.unknown.into_iter().zip(found));
    };
    let (mut tables, mut extensions, mut roles) = (Vec::<u32>::new(), Vec::<u32>::new(), BTreeSet::<String>::new());
    if is_whole {
        tables.push(PG_LARGEOBJECT);
        roles.extend(copy.run(doing, "SELECT DISTINCT pg_get_userbyid(lomowner) FROM pg_largeobject_metadata").await?);
    }
    for &at in &taken {
        let (entry, name) = (&entries[at], quote_literal(&entries[at].tag));
        let Some(object) = &entry.object else { continue };
        tables.extend((entry.class == PG_CLASS).then_some(entry.oid));
        roles.extend(object.roles.clone());
        roles.extend((!entry.owner.is_empty() && entry.kind != "DEFAULT ACL").then(|| entry.owner.clone()));
        if entry.kind == "EXTENSION" {
            extensions.push(entry.oid);
            if cluster
                .run(doing, &format!("SELECT 1 FROM pg_available_extensions WHERE name = {name}"))
                .await?
                .is_empty()
            {
                obstacles.push(format!(
                    "the leader's Postgres lacks the extension {}; install its package on all hosts",
                    entry.tag
                ));
            }
        }
    }
    if let Roots::Tables(named) = roots {
        let undumped = Vec::from_iter(named.iter().filter(|oid| !tables.contains(oid)));
        for oid in undumped {
            let name = copy.run(doing, &format!("SELECT {oid}::regclass")).await?.concat();
            obstacles.push(format!("table {name} belongs to an extension; recover its schema or its database"));
        }
    }
    // No other role may inherit the objects, because their functions would then run with its rights.
    for role in cluster.run(doing, "SELECT rolname FROM pg_roles").await? {
        roles.remove(&role);
    }
    obstacles.extend(roles.iter().map(|role| {
        format!(
            "the objects' owner or policy role {role} is gone; create it first: CREATE ROLE {};",
            quote_identifier(role)
        )
    }));
    let relations = rows::list(copy, &tables, &extensions).await?;
    let mut report = describe(&entries, &taken, &left_out, &relations);
    report.unlisted = obstacles.len().saturating_sub(OBSTACLES_MAX);
    obstacles.truncate(OBSTACLES_MAX);
    report.obstacles = obstacles;
    let plan = Plan { entries, taken, relations };
    if !is_whole {
        list_lost_columns(copy, cluster, &plan, &mut report.left_out).await?;
        list_publications(cluster, &plan, &mut report.left_out).await?;
    }
    Ok((plan, report))
}

fn describe(
    entries: &[Entry],
    taken: &BTreeSet<usize>,
    left_out: &BTreeSet<usize>,
    relations: &[Relation],
) -> RecoveryReport {
    let mut report =
        RecoveryReport { size: Bytes(relations.iter().map(|one| one.total_bytes).sum()), ..Default::default() };
    for entry in taken.iter().map(|at| &entries[*at]).filter(|entry| entry.object.is_some() && entry.kind != "DEFAULT")
    {
        let (kind, name) = entry.names();
        report.returns.push(Returned { kind, name });
    }
    let mut places: BTreeMap<usize, usize> = BTreeMap::new();
    for &at in left_out {
        let entry = &entries[at];
        match entry.home.filter(|_| entry.object.is_none()).and_then(|home| places.get(&home).copied()) {
            Some(place) => report.left_out[place].sql.push_str(&format!("\n{}", entry.sql.trim())),
            None => {
                places.insert(at, report.left_out.len());
                report.left_out.push(to_create(entry));
            }
        }
    }
    for table in relations.iter().filter(|one| one.is_unlogged && one.kind == 'r') {
        report.left_out.push(LeftOut {
            kind: "rows of unlogged table".into(),
            name: table.name.clone(),
            sql: String::new(),
        });
    }
    report
}

pub(super) fn to_create(entry: &Entry) -> LeftOut {
    let ((kind, name), sql) = (entry.names(), entry.sql.trim());
    let sql = match entry.kind.as_str() {
        // Their definitions have passwords.
        "SUBSCRIPTION" | "USER MAPPING" => String::new(),
        "MATERIALIZED VIEW" => {
            let owner = quote_identifier(&entry.owner);
            format!("{sql}\nALTER MATERIALIZED VIEW {name} OWNER TO {owner};\nREFRESH MATERIALIZED VIEW {name};")
        }
        "TABLE" | "VIEW" | "FUNCTION" | "PROCEDURE" | "TYPE" | "DOMAIN" | "PUBLICATION" => {
            format!("{sql}\nALTER {} {name} OWNER TO {};", entry.kind, quote_identifier(&entry.owner))
        }
        _ => sql.to_string(),
    };
    LeftOut { kind, name, sql }
}
