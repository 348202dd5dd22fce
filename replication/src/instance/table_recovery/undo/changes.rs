//! Plans the definitions of an undo from three dumps: before the accident, after it, and now. Pure.
//!
//! An object is changed back only if the accident has changed it, and no later DDL has. The comparison after the commit lists the others.

use crate::instance::table_recovery::comparison::{Expectations, lines};
use crate::instance::table_recovery::dump::{Entry, homes, statements, whole};
use crate::instance::table_recovery::plan::Plan;
use crate::remote::quote_identifier;
use std::collections::{BTreeMap, BTreeSet};

/// These hold no data. The undo drops one that the accident has created, and replaces one that it has changed.
const REPLACEABLE: [&str; 10] = [
    "INDEX",
    "CONSTRAINT",
    "FK CONSTRAINT",
    "CHECK CONSTRAINT",
    "DEFAULT",
    "NOT NULL",
    "TRIGGER",
    "POLICY",
    "RULE",
    "STATISTICS",
];
/// These hold no data either, but other objects may depend on them. So they are replaced without a drop.
const ROUTINES_AND_VIEWS: [&str; 3] = ["VIEW", "FUNCTION", "PROCEDURE"];
/// The accident's version of these could refuse the old rows. If the old version cannot be validated, it still guards new rows.
const DROPPED_FIRST: [&str; 2] = ["FK CONSTRAINT", "CHECK CONSTRAINT"];

#[derive(Default)]
pub(super) struct Changes {
    /// Its entries are those from before the accident.
    pub plan: Plan,
    /// The entries from after the accident that are dropped, the dependent ones first.
    pub removed: Vec<Entry>,
    /// The names of objects, and the statements that give them back to their owners.
    pub owners: Vec<(String, String)>,
    /// The entries that the undo knows it cannot bring back.
    pub left_out: BTreeSet<usize>,
    pub expected: Expectations,
}

fn text(entry: &Entry) -> &str {
    match &entry.part {
        Some(part) => &part.text,
        None if entry.kind == "SCHEMA" => "",
        None => &entry.sql,
    }
}

fn by_key(entries: &[Entry]) -> BTreeMap<String, &Entry> {
    entries.iter().map(|entry| (entry.key(), entry)).collect()
}

/// The entries that `others` has under another name only, with their parts.
fn calc_renamed(entries: &[Entry], others: &[Entry]) -> BTreeSet<usize> {
    let (keys, ids) =
        (by_key(others), BTreeSet::from_iter(others.iter().filter(|other| other.class != 0).map(Entry::id)));
    let is_renamed = |entry: &Entry| ids.contains(&entry.id()) && !keys.contains_key(&entry.key());
    (0..entries.len()).filter(|at| homes(entries, *at).any(|home| is_renamed(&entries[home]))).collect()
}

/// The SQL that turns `damaged` into `entry`, if there is any.
fn replacement(entry: &Entry, damaged: &Entry) -> Option<String> {
    let kind = entry.kind.as_str();
    match kind {
        "ACL" | "DEFAULT ACL" => {
            let kept = statements(&damaged.sql);
            let is_needed = |one: &&str| !kept.contains(one) || one.contains("SESSION AUTHORIZATION");
            Some(Vec::from_iter(statements(&entry.sql).into_iter().filter(is_needed)).join("\n"))
        }
        "COMMENT" | "SCHEMA" => Some(entry.sql.clone()),
        "COLUMN" => {
            let (column, now) = (entry.part.as_ref()?.stored.as_ref()?, &damaged.part.as_ref()?.stored.as_ref()?.kind);
            let (alter, name, kind, typed) =
                (format!("ALTER TABLE {}", column.table), &column.name, &column.kind, text(entry));
            // A cast to a narrower type would cut later values. Unlike a query, a check sees the rows that a policy hides.
            let check = "later_values_must_fit_the_old_type";
            Some(format!(
                "{alter} ADD CONSTRAINT {check} CHECK (format('%s', {name}::{kind}::{now}) = format('%s', {name}));\n\
                 {alter} DROP CONSTRAINT {check};\n{alter} ALTER {name} TYPE {typed} USING {name}::{kind};"
            ))
        }
        _ if DROPPED_FIRST.contains(&kind) => Some(entry.sql.clone()),
        _ if REPLACEABLE.contains(&kind) => Some(format!("{}\n{}", damaged.drop, entry.sql)),
        _ if ROUTINES_AND_VIEWS.contains(&kind) => Some(entry.sql.replacen("CREATE ", "CREATE OR REPLACE ", 1)),
        _ => None,
    }
}

/// Takes the types, functions and the like that the taken entries need, and that were dropped after the accident.
fn take_needs(before: &[Entry], live: &[Entry], changes: &mut Changes) {
    let (keys, ids) = (by_key(live), BTreeSet::from_iter(live.iter().map(Entry::id)));
    let mut waiting = Vec::from_iter(changes.plan.taken.iter().copied());
    while let Some(at) = waiting.pop() {
        for need in before[at].needs.iter().map(|need| whole(before, *need)) {
            let is_gone = !keys.contains_key(&before[need].key()) && !ids.contains(&before[need].id());
            if is_gone && before[need].kind != "TABLE" && !changes.plan.taken.contains(&need) {
                for part in (0..before.len()).filter(|part| whole(before, *part) == need) {
                    changes.plan.taken.insert(part);
                    changes.expected.created(before, part);
                    waiting.push(part);
                }
            }
        }
    }
}

/// `defined` has the keys of the relations whose definitions the accident's own transactions have changed.
pub(super) fn plan(before: Vec<Entry>, after: &[Entry], live: &[Entry], defined: &BTreeSet<String>) -> Changes {
    let (damaged, now, mut changes) = (by_key(after), by_key(live), Changes::default());
    let (renamed, mut replaced) = (calc_renamed(&before, after), BTreeMap::<usize, String>::new());
    let remaining = BTreeSet::from_iter(damaged.keys());
    let Changes { plan: Plan { taken, .. }, removed, owners, left_out, expected } = &mut changes;
    for (at, entry) in before.iter().enumerate() {
        let (key, kind) = (entry.key(), entry.kind.as_str());
        let (damaged, now) = (damaged.get(&key).copied(), now.get(&key).copied());
        let is_in_new_table =
            homes(&before, at).find(|home| before[*home].kind == "TABLE").is_some_and(|table| taken.contains(&table));
        // A replaced index loses its comment.
        let loses_home = entry.object.is_none()
            && entry
                .home
                .is_some_and(|home| replaced.contains_key(&home) && REPLACEABLE.contains(&before[home].kind.as_str()));
        let is_new_schema = kind == "SCHEMA" && damaged.is_some_and(|damaged| damaged.oid != entry.oid);
        let has_owner = entry.object.is_some() && entry.part.is_none() && (entry.home.is_none() || entry.is_relation());
        let is_others = |table: &Entry| {
            table.kind == "TABLE" && !defined.contains(&table.key()) && !remaining.contains(&table.key())
        };
        match (damaged, now) {
            // Another session has dropped this table during the run.
            _ if is_others(&before[whole(&before, at)]) => {}
            _ if is_in_new_table && entry.part.as_ref().is_some_and(|part| part.is_inline) => {}
            (None, None) if entry.is_published() => drop(left_out.insert(at)),
            (None, None) if !renamed.contains(&at) => {
                taken.insert(at);
                expected.created(&before, at);
            }
            (None, _) => {
                expected.restored(&before, at, None);
                if renamed.contains(&at) {
                    expected.mark_renamed();
                }
            }
            (Some(damaged), now) => {
                let is_changed = text(damaged) != text(entry) || loses_home || is_new_schema;
                let has_other_owner = has_owner && damaged.owner != entry.owner;
                if !is_changed && !has_other_owner {
                    continue;
                }
                expected.restored(&before, at, Some(damaged));
                if has_other_owner && now.is_some_and(|now| now.owner == damaged.owner) {
                    let (word, name) = entry.names();
                    owners.push((
                        entry.title(),
                        format!("ALTER {word} {name} OWNER TO {};", quote_identifier(&entry.owner)),
                    ));
                }
                let is_as_left = now.is_some_and(|now| text(now) == text(damaged) || kind.ends_with("ACL"));
                // A restored dump gives a check another text with the same meaning. Replacing it would scan its table for nothing.
                let is_same = kind == "CHECK CONSTRAINT"
                    && damaged.oid != entry.oid
                    && lines(damaged) == lines(entry)
                    && text(entry).contains("ARRAY[");
                if let Some(sql) = replacement(entry, damaged).filter(|_| is_changed && is_as_left && !is_same) {
                    taken.insert(at);
                    replaced.insert(at, sql);
                    removed.extend(DROPPED_FIRST.contains(&kind).then(|| damaged.clone()));
                }
            }
        }
    }
    take_needs(&before, live, &mut changes);
    let (had, renamed) = (by_key(&before), calc_renamed(after, &before));
    let is_removable = |entry: &Entry| REPLACEABLE.iter().chain(&ROUTINES_AND_VIEWS).any(|kind| *kind == entry.kind);
    for (at, entry) in after.iter().enumerate().rev().filter(|(_, entry)| !had.contains_key(&entry.key())) {
        changes.expected.absent(after, at);
        if renamed.contains(&at) {
            changes.expected.mark_renamed();
        }
        // A table or a column may have later rows, so it stays with all its parts.
        let stays = homes(after, at).any(|home| !is_removable(&after[home]) && !had.contains_key(&after[home].key()));
        if !stays && !renamed.contains(&at) && now.get(&entry.key()).is_some_and(|now| text(now) == text(entry)) {
            changes.removed.push(entry.clone());
        }
    }
    // A column of a primary key cannot lose its `NOT NULL` before the key is dropped.
    changes.removed.sort_by_key(|entry| entry.kind == "NOT NULL");
    changes.plan.optional = changes.plan.taken.iter().copied().filter(|at| before[*at].kind != "TABLE").collect();
    changes.plan.entries = before;
    for (at, sql) in replaced {
        (changes.plan.entries[at].sql, changes.plan.entries[at].exists) = (sql, true);
    }
    changes
}
