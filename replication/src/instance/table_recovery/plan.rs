//! Compares the copy's objects with the running cluster, and reports what would come back. It changes nothing.

use super::choice::{Choice, Roots, choose};
use super::dependents;
use super::dump::{Entry, PG_CLASS, homes, whole};
use super::large_objects::{self, LargeObjects};
use super::rows::{self, Relation};
use super::session::{Result, Session, oid_array};
use crate::remote::{quote_identifier, quote_literal};
use pgstead_types::Bytes;
use pgstead_types::backups::{LeftOut, RecoveryReport, Returned};
use std::collections::{BTreeMap, BTreeSet};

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

async fn look_up(cluster: Session<'_>, addresses: &[&str]) -> Result<Vec<bool>> {
    let ask = format!("SET LOCAL pgstead.asked = {}; {LOOK_UP}", quote_literal(&format!("[{}]", addresses.join(","))));
    let answer = cluster.run("look for the objects in the cluster", &ask).await?.concat();
    Ok((0..addresses.len()).map(|place| answer.as_bytes().get(place) != Some(&b'0')).collect())
}

/// Takes what the drop of the taken objects has taken with it, if the cluster lacks that. Returns the entries that cannot come back.
async fn take_dependents(copy: Session<'_>, cluster: Session<'_>, plan: &mut Plan) -> Result<BTreeSet<usize>> {
    let gone = dependents::list(copy, &mut plan.entries, &plan.taken).await?;
    let gone = Vec::from_iter(
        gone.into_iter().filter_map(|at| Some((at, plan.entries[at].object.as_ref()?.address.as_str()))),
    );
    let found = look_up(cluster, &Vec::from_iter(gone.iter().map(|(_, address)| *address))).await?;
    let missing =
        BTreeSet::from_iter(gone.into_iter().zip(found).filter(|(_, is_found)| !is_found).map(|((at, _), _)| at));
    let (entries, mut left_out) = (&plan.entries, BTreeSet::new());
    // The copy has no values of other tables.
    let has_values = |entry: &Entry| {
        ["TABLE", "SEQUENCE"].contains(&entry.kind.as_str())
            || entry.part.as_ref().is_some_and(|part| part.stored.is_some())
    };
    for (at, entry) in entries.iter().enumerate() {
        let is_addition = entry.object.is_none() && entry.home.is_some_and(|home| missing.contains(&home));
        if !missing.contains(&at) && !is_addition {
            continue;
        }
        if entry.is_published() || homes(entries, at).any(|home| missing.contains(&home) && has_values(&entries[home]))
        {
            left_out.insert(at);
            continue;
        }
        let table = whole(entries, at);
        plan.on_other_tables.extend((entries[table].kind == "TABLE" && !plan.taken.contains(&table)).then_some(at));
        plan.optional.insert(at);
        plan.taken.insert(at);
    }
    Ok(left_out)
}

/// A schema that was dropped and created again has lost its owner and its grants. They come back if the schema is wanted.
async fn check_schemas(cluster: Session<'_>, plan: &mut Plan, roots: &Roots) -> Result<Vec<usize>> {
    let live = BTreeSet::from_iter(cluster.run("list the schemas", "SELECT oid FROM pg_namespace").await?);
    let used = BTreeSet::from_iter(plan.taken.iter().map(|at| plan.entries[*at].schema.clone()));
    let mut compared = Vec::new();
    for at in 0..plan.entries.len() {
        let schema = &plan.entries[at];
        let is_used = schema.kind == "SCHEMA" && (used.contains(&schema.tag) || roots.include(schema));
        if !is_used || plan.taken.contains(&at) || live.contains(&schema.oid.to_string()) {
            continue;
        }
        let with_additions =
            Vec::from_iter((0..plan.entries.len()).filter(|one| *one == at || plan.entries[*one].home == Some(at)));
        if roots.include(schema) {
            plan.entries[at].exists = true;
            plan.taken.extend(&with_additions);
            plan.optional.extend(with_additions);
        } else {
            compared.extend(with_additions.into_iter().filter(|one| plan.entries[*one].kind == "ACL"));
        }
    }
    Ok(compared)
}

/// Takes the large objects that the tables name, and that the cluster lacks.
async fn take_large_objects(copy: Session<'_>, cluster: Session<'_>, plan: &mut Plan) -> Result {
    let (doing, list) = ("list the large objects", "SELECT oid FROM pg_largeobject_metadata");
    let oids = |all: Vec<String>| BTreeSet::from_iter(all.iter().filter_map(|oid| oid.parse::<u32>().ok()));
    let had = oids(copy.run(doing, list).await?);
    let missing = if had.is_empty() { had } else { &had - &oids(cluster.run(doing, list).await?) };
    let mut named = BTreeSet::new();
    for table in plan.relations.iter().filter(|_| !missing.is_empty()) {
        named.append(&mut table.find_oids(copy, &missing).await?);
    }
    if !named.is_empty() {
        let named = oid_array(&Vec::from_iter(named));
        plan.large_objects.add(copy, &format!("oid = ANY ({named})")).await?;
        for mut pages in rows::list(copy, &[large_objects::PAGES], &[]).await? {
            pages.filter = format!("WHERE loid = ANY ({named})");
            plan.relations.push(pages);
        }
    }
    Ok(())
}

/// A publication of all tables, or of a schema, sends the loaded rows. Its subscribers may still have the old ones, or lack the table.
async fn list_publications(cluster: Session<'_>, plan: &Plan, notes: &mut Vec<LeftOut>) -> Result {
    let tables = plan.relations.iter().filter(|one| one.kind == 'r' && !one.is_unlogged);
    let schemas = Vec::from_iter(BTreeSet::from_iter(tables.map(|one| quote_literal(&one.schema)))).join(", ");
    let query = format!(
        "SELECT DISTINCT pubname FROM unnest(ARRAY[{schemas}]::text[]) place, pg_publication p WHERE pubinsert AND (puballtables
           OR p.oid IN (SELECT pnpubid FROM pg_publication_namespace JOIN pg_namespace s ON s.oid = pnnspid WHERE nspname = place))"
    );
    for name in cluster.run("list the publications", &query).await? {
        let name = format!("{name} (it sends the loaded rows, so each subscriber needs empty tables of these names)");
        notes.push(LeftOut { kind: "subscribers of publication".into(), name, sql: String::new() });
    }
    Ok(())
}

#[derive(Default)]
pub(super) struct Plan {
    pub entries: Vec<Entry>,
    pub taken: BTreeSet<usize>,
    /// The taken entries whose failure does not stop the load.
    pub optional: BTreeSet<usize>,
    /// The taken entries that lock a table in use, and therefore come last.
    pub on_other_tables: BTreeSet<usize>,
    /// The entries that are not taken, and that the cluster must have all the same.
    pub compared: Vec<usize>,
    pub relations: Vec<Relation>,
    pub large_objects: LargeObjects,
}

impl Plan {
    pub fn has(&self, kind: &str) -> bool {
        self.taken.iter().any(|at| self.entries[*at].kind == kind)
    }
}

/// The copy of a dry run has no rows.
pub(super) async fn make(
    copy: Session<'_>,
    cluster: Session<'_>,
    entries: Vec<Entry>,
    roots: &Roots,
    is_renamed: bool,
    has_rows: bool,
) -> Result<(Plan, RecoveryReport)> {
    let (doing, is_whole) = ("compare the objects with the cluster", matches!(roots, Roots::Database));
    let mut in_cluster = BTreeMap::<usize, bool>::new();
    let Choice { taken, mut left_out, mut obstacles, .. } = loop {
        let choice = choose(&entries, roots, is_renamed, &in_cluster);
        if choice.unknown.is_empty() {
            break choice;
        }
        let addresses =
            Vec::from_iter(choice.unknown.iter().filter_map(|at| Some(entries[*at].object.as_ref()?.address.as_str())));
        let found = look_up(cluster, &addresses).await?;
        in_cluster.extend(choice.unknown.into_iter().zip(found));
    };
    let mut plan = Plan { entries, taken, ..Plan::default() };
    if is_whole {
        plan.large_objects.add(copy, "true").await?;
    } else if !is_renamed && obstacles.is_empty() {
        left_out.append(&mut take_dependents(copy, cluster, &mut plan).await?);
        plan.compared = check_schemas(cluster, &mut plan, roots).await?;
    }
    let (mut tables, mut extensions, mut roles) = (Vec::<u32>::new(), Vec::<u32>::new(), BTreeSet::<String>::new());
    if is_whole {
        tables.push(large_objects::PAGES);
        roles.extend(copy.run(doing, "SELECT DISTINCT pg_get_userbyid(lomowner) FROM pg_largeobject_metadata").await?);
    }
    for &at in &plan.taken {
        let (entry, name) = (&plan.entries[at], quote_literal(&plan.entries[at].tag));
        tables.extend((entry.class == PG_CLASS && entry.column == 0).then_some(entry.oid));
        let Some(object) = entry.object.as_ref().filter(|_| !plan.optional.contains(&at)) else { continue };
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
    plan.relations = rows::list(copy, &tables, &extensions).await?;
    let mut report = describe(&plan, &left_out, is_renamed);
    report.unlisted = obstacles.len().saturating_sub(OBSTACLES_MAX);
    obstacles.truncate(OBSTACLES_MAX);
    report.obstacles = obstacles;
    if !is_whole {
        list_publications(cluster, &plan, &mut report.notes).await?;
        if has_rows && report.obstacles.is_empty() {
            take_large_objects(copy, cluster, &mut plan).await?;
        }
    }
    Ok((plan, report))
}

/// A renamed copy lacks its links to the tables in use on purpose.
pub(super) fn describe(plan: &Plan, left_out: &BTreeSet<usize>, is_renamed: bool) -> RecoveryReport {
    let Plan { entries, taken, relations, .. } = plan;
    let mut report =
        RecoveryReport { size: Bytes(relations.iter().map(|one| one.total_bytes).sum()), ..Default::default() };
    // A table stands for its defaults.
    let is_listed = |entry: &&Entry| entry.object.is_some() && (entry.kind != "DEFAULT" || entry.part.is_some());
    for entry in taken.iter().map(|at| &entries[*at]).filter(is_listed) {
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
                let mut listed = to_create(entry);
                if entry.kind == "COLUMN" {
                    listed.name += " (its values come back only with `pgstead cluster recover --undo`)";
                }
                report.left_out.push(listed);
            }
        }
    }
    if is_renamed {
        report.notes = std::mem::take(&mut report.left_out);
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
