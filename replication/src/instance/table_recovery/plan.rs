//! Compares the copy's objects with the running cluster, and reports what would come back. It changes nothing.

use super::choice::{Choice, Roots, choose};
use super::dump::Entry;
use super::rows::{self, Relation};
use super::session::{Result, Session};
use crate::remote::{quote_identifier, quote_literal};
use pgstead_types::Bytes;
use pgstead_types::backups::{LeftOut, RecoveryReport, Returned};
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

pub(super) struct Plan {
    pub entries: Vec<Entry>,
    pub taken: BTreeSet<usize>,
    pub relations: Vec<Relation>,
}

pub(super) async fn make(
    copy: Session<'_>,
    cluster: Session<'_>,
    entries: Vec<Entry>,
    roots: &Roots,
    is_renamed: bool,
) -> Result<(Plan, RecoveryReport)> {
    let (doing, is_whole) = ("compare the objects with the cluster", matches!(roots, Roots::Database));
    let mut in_cluster = BTreeMap::new();
    let Choice { taken, left_out, mut obstacles, .. } = loop {
        let choice = choose(&entries, roots, is_renamed, &in_cluster);
        if choice.unknown.is_empty() {
            break choice;
        }
        let addresses =
            Vec::from_iter(choice.unknown.iter().filter_map(|at| Some(entries[*at].object.as_ref()?.address.as_str())));
        let asked = quote_literal(&format!("[{}]", addresses.join(",")));
        let answer = cluster.run(doing, &format!("SET LOCAL pgstead.asked = {asked}; {LOOK_UP}")).await?.concat();
        for (place, at) in choice.unknown.into_iter().enumerate() {
            in_cluster.insert(at, answer.as_bytes().get(place) != Some(&b'0'));
        }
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
    if tables.is_empty() && matches!(roots, Roots::Tables(_)) {
        obstacles.push("the table belongs to an extension; recover its schema or its database".to_string());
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
    Ok((Plan { entries, taken, relations }, report))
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
        "TABLE" | "VIEW" | "MATERIALIZED VIEW" | "FUNCTION" | "PROCEDURE" | "TYPE" | "DOMAIN" | "PUBLICATION" => {
            format!("{sql}\nALTER {} {name} OWNER TO {};", entry.kind, quote_identifier(&entry.owner))
        }
        _ => sql.to_string(),
    };
    LeftOut { kind, name, sql }
}
