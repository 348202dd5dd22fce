//! Chooses the entries of a dump that come back: the wanted objects, their parts, and the missing objects that they need. Pure.

use super::dump::{Entry, homes, whole};
use std::collections::{BTreeMap, BTreeSet};

/// The running cluster's object is used if it has one.
const SHARED: [&str; 3] = ["SCHEMA", "EXTENSION", "DEFAULT ACL"];
/// These connect a table with others. They never bring the other table back.
const LINKS: [&str; 3] = ["FK CONSTRAINT", "TABLE ATTACH", "INDEX ATTACH"];
/// Session settings at the start of a dump.
const PREAMBLE: [&str; 3] = ["ENCODING", "STDSTRINGS", "SEARCHPATH"];

/// The wanted objects, by the names that they have in the running cluster.
pub(super) enum Roots {
    Tables(Vec<u32>),
    Schema(String),
    Database,
}

impl Roots {
    pub fn include(&self, entry: &Entry) -> bool {
        match self {
            Self::Tables(oids) => entry.is_relation() && oids.contains(&entry.oid),
            Self::Schema(name) if entry.kind == "SCHEMA" => entry.tag == *name,
            Self::Schema(name) => {
                entry.schema == *name && entry.object.is_some() && (entry.home.is_none() || entry.is_relation())
            }
            Self::Database => entry.home.is_none() && !PREAMBLE.contains(&entry.kind.as_str()),
        }
    }
}

#[derive(Default)]
pub(super) struct Choice {
    pub taken: BTreeSet<usize>,
    /// The entries that belong to a taken one, and that the user must create again.
    pub left_out: BTreeSet<usize>,
    pub obstacles: Vec<String>,
    /// The choice is valid only if this is empty. Otherwise look these up in the running cluster, and choose again.
    pub unknown: BTreeSet<usize>,
}

struct Chooser<'a> {
    entries: &'a [Entry],
    roots: &'a Roots,
    in_cluster: &'a BTreeMap<usize, bool>,
    choice: Choice,
}

/// `in_cluster` says which entries' objects exist in the running cluster. A renamed table is joined to no table there.
pub(super) fn choose(entries: &[Entry], roots: &Roots, is_renamed: bool, in_cluster: &BTreeMap<usize, bool>) -> Choice {
    let mut chooser = Chooser { entries, roots, in_cluster, choice: Choice::default() };
    chooser.take_with_needs();
    chooser.leave_out_loose_links(is_renamed);
    chooser.refuse_taken_names();
    chooser.choice
}

impl Chooser<'_> {
    fn exists(&mut self, at: usize) -> bool {
        if matches!(self.roots, Roots::Database) || self.entries[at].object.is_none() {
            return false;
        }
        let known = self.in_cluster.get(&at).copied();
        if known.is_none() {
            self.choice.unknown.insert(at);
        }
        known.unwrap_or(true)
    }

    fn take_with_needs(&mut self) {
        let (entries, roots) = (self.entries, self.roots);
        let (mut parts, mut waiting) = (vec![Vec::<usize>::new(); entries.len()], Vec::<usize>::new());
        for (at, entry) in entries.iter().enumerate() {
            if let Some(home) = entry.home {
                parts[home].push(at);
            }
            waiting.extend(roots.include(entry).then_some(at));
        }
        while let Some(at) = waiting.pop() {
            let (entry, kind) = (&entries[at], entries[at].kind.as_str());
            // A subscriber would miss the loaded rows, or stop at them.
            if entry.is_published() {
                self.choice.left_out.insert(at);
                continue;
            }
            if (SHARED.contains(&kind) && self.exists(at)) || !self.choice.taken.insert(at) {
                continue;
            }
            waiting.extend(&parts[at]);
            for &need in entry.needs.iter().filter(|_| !LINKS.contains(&kind)) {
                let needed = whole(entries, need);
                // A partition's definition is complete without its parent.
                if homes(entries, at).any(|home| home == needed) || self.exists(need) || self.exists(needed) {
                    continue;
                }
                if entries[needed].kind != "EXTENSION" || roots.include(&entries[needed]) {
                    waiting.push(needed);
                    continue;
                }
                let (name, sql) = (&entries[needed].tag, entries[needed].sql.trim());
                let why = format!("the objects need the extension {name}, which is gone; install it first: {sql}");
                if !self.choice.obstacles.contains(&why) {
                    self.choice.obstacles.push(why);
                }
            }
        }
    }

    fn leave_out_loose_links(&mut self, is_renamed: bool) {
        let entries = self.entries;
        for at in self.choice.taken.clone() {
            let entry = &entries[at];
            let parent = entry.home.and_then(|table| entries[table].home);
            let holds = match (entry.kind.as_str(), parent) {
                ("TABLE ATTACH" | "INDEX ATTACH", Some(parent)) if self.choice.taken.contains(&parent) => true,
                ("TABLE ATTACH", Some(parent)) => !is_renamed && self.exists(parent),
                ("INDEX ATTACH", _) => false,
                ("FK CONSTRAINT", _) => {
                    let mut tables = entry.needs.iter().filter(|need| entries[**need].is_relation());
                    tables.all(|table| self.choice.taken.contains(table) || (!is_renamed && self.exists(*table)))
                }
                _ => !entry.home.is_some_and(|home| self.choice.left_out.contains(&home)),
            };
            if !holds {
                self.choice.taken.remove(&at);
                // Attaching a table attaches its indexes.
                self.choice.left_out.extend((entry.kind != "INDEX ATTACH").then_some(at));
            }
        }
    }

    fn refuse_taken_names(&mut self) {
        let (entries, mut refused) = (self.entries, BTreeSet::<usize>::new());
        for at in self.choice.taken.clone() {
            if self.exists(at) {
                refused.insert(at);
            }
        }
        for &at in refused.iter().filter(|at| !entries[**at].home.is_some_and(|home| refused.contains(&home))) {
            let title = entries[at].title();
            self.choice.obstacles.push(format!("{title} exists; choose another name with --as or --into-schema"));
        }
    }
}
