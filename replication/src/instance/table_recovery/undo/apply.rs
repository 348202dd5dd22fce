//! Changes the real tables as their shadows say. No trigger or rule of the application fires.
//!
//! A row is changed only if it is still as the shadow has read it. A row that a constraint refuses becomes a conflict, and the others go on.

use super::tables::{self, Column, Table};
use super::target::{Target, array, on_table, text_of};
use crate::instance::table_recovery::as_owner::{USUAL_PATH, as_owner, plain_rights};
use crate::instance::table_recovery::session::{Result, Session, obstacle, oid_array};
use crate::remote::{quote_identifier, quote_literal};
use serde::Deserialize;
use std::collections::BTreeMap;

/// The replica role silences most triggers and rules. These are the others, and the triggers that check deferrable unique keys.
const SWITCHES: &str = "SELECT format('ALTER TABLE ONLY %s %s %s %I', target, during, kind, name) AS before,
      format('ALTER TABLE ONLY %s ENABLE %s %s %I', target, CASE state WHEN 'A' THEN 'ALWAYS' WHEN 'R' THEN 'REPLICA' END, kind, name) AS after
    FROM asked, LATERAL (
      SELECT 'TRIGGER', tgname, tgenabled, CASE WHEN is_check THEN 'ENABLE ALWAYS' ELSE 'DISABLE' END
      FROM pg_trigger, LATERAL (SELECT tgfoid = 'unique_key_recheck'::regproc AS is_check) c
      WHERE tgrelid = target AND CASE WHEN is_check THEN tgenabled = 'O' ELSE tgenabled IN ('A', 'R') END
      UNION ALL SELECT 'RULE', rulename, ev_enabled, 'DISABLE' FROM pg_rewrite WHERE ev_class = target AND ev_enabled IN ('A', 'R')
    ) switched (kind, name, state, during)";

#[derive(Deserialize)]
struct Switch {
    before: String,
    after: String,
}

/// Pairs each target with its table as that is after the changes of definitions. A target that gets a copy is left out.
pub(super) async fn find_tables<'a>(cluster: Session<'_>, targets: &'a [Target]) -> Result<Vec<(&'a Target, Table)>> {
    let targets = Vec::from_iter(targets.iter().filter(|target| target.copy.is_none()));
    let names =
        Vec::from_iter(targets.iter().map(|target| format!("{}::regclass", quote_literal(&target.name)))).join(", ");
    let found = tables::describe(cluster, &format!("c.oid = ANY (ARRAY[{names}]::oid[])")).await?;
    let mut found: BTreeMap<String, Table> = found.into_iter().map(|table| (table.name.clone(), table)).collect();
    let with_table = |target: &'a Target| {
        let table = found
            .remove(&target.name)
            .ok_or_else(|| obstacle(format!("{} is no longer a plain table", target.name)))?;
        Ok((target, table))
    };
    targets.into_iter().map(with_table).collect()
}

/// A function in a check or an index runs without triggers too. It must not use that to change another table.
pub(super) async fn apply_all(cluster: Session<'_>, targets: &[(&Target, Table)]) -> Result {
    let oids = oid_array(&Vec::from_iter(targets.iter().map(|(_, table)| table.oid)));
    let others = format!(
        "SELECT format('%s %s', relid::regclass, n_tup_ins + n_tup_upd + n_tup_del) FROM pg_stat_xact_user_tables
         WHERE schemaname !~ '^pg_temp' AND relid <> ALL ({oids}) AND n_tup_ins + n_tup_upd + n_tup_del > 0"
    );
    let before = cluster.run("count the changed rows", &others).await?;
    // The tables in use come last, so that their rows are locked for the shortest time.
    for is_in_use in [false, true] {
        for (target, table) in targets.iter().filter(|(target, _)| target.live.is_some() == is_in_use) {
            apply(cluster, target, table).await?;
        }
    }
    match cluster.run("count the changed rows", &others).await?.iter().find(|line| !before.contains(line)) {
        None => Ok(()),
        Some(line) => Err(obstacle(format!(
            "a function in a check or an index writes to table {}, which the accident has not changed; recover the tables with --as",
            line.rsplit_once(' ').map_or(line.as_str(), |(table, _)| table)
        ))),
    }
}

async fn apply(cluster: Session<'_>, target: &Target, table: &Table) -> Result {
    let (Target { name, shadow, .. }, doing) = (target, format!("change the rows of {}", target.name));
    let with_place = |at: &usize| Some((*at, table.column(&target.columns[*at].name)?));
    let value = |&(at, column): &(usize, &Column)| format!("s.want[{}]::{}", at + 1, column.kind);
    let set = |columns: &[(usize, &Column)]| {
        Vec::from_iter(columns.iter().map(|one| format!("{} = {}", one.1.name, value(one)))).join(", ")
    };
    let ([deletes, updates, inserts], matches) = (target.changes(), target.matches(table));
    let mut statements = Vec::new();

    let filled = Vec::from_iter(target.filled.iter().filter_map(with_place));
    if !filled.is_empty() {
        let defaults = Vec::from_iter(filled.iter().map(|(_, column)| format!("{} = DEFAULT", column.name))).join(", ");
        statements.push(format!(
            "UPDATE ONLY {name} t SET {defaults} WHERE NOT EXISTS (SELECT FROM {shadow} s WHERE {matches})"
        ));
        statements.push(format!(
            "UPDATE ONLY {name} t SET {} FROM {shadow} s WHERE s.want IS NOT NULL AND {matches}",
            set(&filled)
        ));
    }
    let differing = array(
        target
            .present
            .iter()
            .map(|at| format!("max({at}) FILTER (WHERE live[{0}] IS DISTINCT FROM want[{0}])", at + 1)),
    );
    let survey = format!(
        "SELECT unnest({differing}) FROM {shadow} s WHERE {updates};
         SELECT 'delete' FROM {shadow} s WHERE {deletes} LIMIT 1; SELECT 'insert' FROM {shadow} s WHERE {inserts} LIMIT 1"
    );
    let needed = cluster.run(&doing, &survey).await?;
    let changed = Vec::from_iter(needed.iter().filter_map(|at| with_place(&at.parse().ok()?)));
    // A column that has got its type back has converted its values.
    let as_read = |&(at, column): &(usize, &Column)| {
        let (text, read) =
            (format!("s.live[{}]", at + 1), target.live.as_ref().and_then(|live| live.column(&column.name)));
        match read.filter(|read| read.exact_kind != column.exact_kind) {
            Some(read) => format!(
                "CASE WHEN {text} IS NOT NULL THEN format('%s', {text}::{}::{}) END",
                read.exact_kind, column.exact_kind
            ),
            None => text,
        }
    };
    let compared = Vec::from_iter(target.present.iter().filter_map(with_place));
    let is_as_read = format!(
        "s.id BETWEEN $1 AND $2 AND {matches} AND {} = {}",
        array(compared.iter().map(|(_, column)| text_of(column))),
        array(compared.iter().map(as_read))
    );
    // A value in a column that was added since is later work.
    let added = table.columns.iter().filter(|column| target.place(&column.name).is_none());
    let has_no_more = String::from_iter(added.map(|column| format!(" AND num_nulls(t.{}) = 1", column.name)));
    let noted = |change: String| {
        format!("WITH done AS ({change} RETURNING s.id) INSERT INTO pg_temp.tried SELECT id FROM done")
    };
    let mut tried = Vec::new();
    tried.extend(needed.iter().any(|it| it == "delete").then(|| {
        noted(format!("DELETE FROM ONLY {name} t USING {shadow} s WHERE {deletes} AND {is_as_read}{has_no_more}"))
    }));
    tried.extend((!changed.is_empty()).then(|| {
        noted(format!("UPDATE ONLY {name} t SET {} FROM {shadow} s WHERE {updates} AND {is_as_read}", set(&changed)))
    }));
    if needed.iter().any(|it| it == "insert") {
        let columns = Vec::from_iter(target.first.iter().filter_map(with_place));
        let names = Vec::from_iter(columns.iter().map(|(_, column)| column.name.as_str())).join(", ");
        tried.push(format!(
            "INSERT INTO {name} {} OVERRIDING SYSTEM VALUE SELECT {} FROM {shadow} s WHERE s.id BETWEEN $1 AND $2 AND {inserts} ORDER BY s.id",
            if columns.is_empty() { names } else { format!("({names})") },
            Vec::from_iter(columns.iter().map(value)).join(", ")
        ));
    }
    statements.extend(
        tried.iter().map(|one| format!("SELECT pg_temp.try_rows({}::text, {}::int8)", quote_literal(one), target.rows)),
    );
    if statements.is_empty() {
        return Ok(());
    }
    let asked = format!("WITH asked (target) AS (VALUES ({}::regclass)) {SWITCHES}", table.oid);
    let mut switches: Vec<Switch> = cluster.rows("list the triggers", &asked).await?;
    for (_, column) in changed.iter().filter(|(_, column)| column.is_always) {
        let generated = format!("ALTER TABLE {name} ALTER {} SET GENERATED", column.name);
        switches.push(Switch { before: format!("{generated} BY DEFAULT"), after: format!("{generated} ALWAYS") });
    }
    let failed = format!(
        "SELECT s.id, coalesce(why, 'it was changed since') FROM {shadow} s LEFT JOIN pg_temp.tried d USING (id)
         WHERE why IS NOT NULL OR d.id IS NULL AND ({deletes} OR {updates})"
    );
    let all = format!(
        "{} {} {} {} DELETE FROM pg_temp.tried",
        String::from_iter(switches.iter().map(|one| format!("{};", one.before))),
        on_table(name, &[shadow], &statements.join("; ")),
        String::from_iter(switches.iter().map(|one| format!("{};", one.after))),
        target.keep(&failed)
    );
    cluster.run(&doing, &all).await.map(drop)
}

/// The SQL that creates the table for the lost rows of a table without a key. Only that table's owner has rights on it.
pub(super) async fn copy_statement(cluster: Session<'_>, target: &Target, table: &Table, copy: &str) -> Result<String> {
    let owner =
        format!("SELECT pg_get_userbyid(relowner) FROM pg_class WHERE oid = {}::regclass", quote_literal(&target.name));
    let owner = cluster.run("look up an owner", &owner).await?.concat();
    let value =
        |at: &usize| format!("want[{}]::{} AS {}", at + 1, target.columns[*at].exact_kind, target.columns[*at].name);
    let create = format!(
        "{USUAL_PATH} CREATE TABLE {}.{} AS SELECT {} FROM {} ORDER BY id",
        quote_identifier(&table.schema),
        quote_identifier(copy),
        Vec::from_iter(target.first.iter().map(value)).join(", "),
        target.shadow
    );
    let address = serde_json::json!({ "type": "table", "object_names": [table.schema, copy], "object_args": [] });
    Ok(format!(
        "GRANT SELECT ON {} TO {}; {} {}",
        target.shadow,
        quote_identifier(&owner),
        as_owner(&owner, &table.schema, 1, &create),
        plain_rights(&address.to_string())
    ))
}
