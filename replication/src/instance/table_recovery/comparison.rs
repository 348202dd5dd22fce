//! Compares the running cluster after a commit with the moment that was recovered. `pg_dump` describes both.
//!
//! `pg_dump` cannot see an open transaction. So the load notes in the copy's directory what it expects, and the check follows the commit.

use super::dump::{Entry, homes, statements};
use super::plan::to_create;
use super::session::{Result, Session, enter, obstacle};
use super::{entries, parts};
use crate::atomic_files::{self, Survives};
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::{Instance, InstanceConfig, NewVersion};
use pgstead_types::backups::{LeftOut, RecoveryReport};
use pgstead_types::server_address::ServerAddress;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

const FILE: &str = "pgstead.expected";

#[derive(Serialize, Deserialize)]
struct Expected {
    key: String,
    /// The keys of the entries that it is a part of.
    homes: Vec<String>,
    listed: LeftOut,
    is_present: bool,
    is_renamed: bool,
    /// Lines of its definition. Later work may have added others.
    wanted: Vec<String>,
    unwanted: Vec<String>,
}

#[derive(Default, Serialize, Deserialize)]
pub(super) struct Expectations {
    database: String,
    /// The keys of the tables whose parts are compared.
    tables: BTreeSet<String>,
    objects: Vec<Expected>,
}

/// A definition in a form that survives a dump and a restore. Those move parentheses, and the casts of a list of `varchar` values.
pub(super) fn lines(entry: &Entry) -> Vec<String> {
    let plain = |text: &str| text.replace(['(', ')'], "").replace("::text[]", "").replace("::text", "");
    let owner = entry.object.as_ref().map(|_| format!("OWNER {}", entry.owner));
    match (entry.kind.as_str(), &entry.part) {
        (_, Some(part)) => vec![plain(&part.text)],
        ("ACL" | "DEFAULT ACL" | "DATABASE PROPERTIES", _) => {
            statements(&entry.sql).into_iter().map(str::to_string).collect()
        }
        ("TABLE", _) => {
            entry.sql.lines().map(|line| plain(line.trim().trim_end_matches([',', ';']))).chain(owner).collect()
        }
        ("SCHEMA", _) => Vec::from_iter(owner),
        _ => [plain(&entry.sql)].into_iter().chain(owner).collect(),
    }
}

impl Expectations {
    fn add(&mut self, entries: &[Entry], at: usize, is_present: bool, wanted: Vec<String>, unwanted: Vec<String>) {
        let entry = &entries[at];
        let homes = Vec::from_iter(homes(entries, at).skip(1).map(|home| entries[home].key()));
        if entry.part.is_some() {
            self.tables.extend(homes.iter().cloned());
        }
        let mut listed = to_create(entry);
        if !is_present {
            listed.sql = entry.drop.trim().to_string();
        }
        self.objects.push(Expected {
            key: entry.key(),
            homes,
            listed,
            is_present,
            is_renamed: false,
            wanted,
            unwanted,
        });
    }

    /// For an entry whose own SQL the load runs. Postgres may print that differently later, so only grants are compared as text.
    pub fn created(&mut self, entries: &[Entry], at: usize) {
        let wanted = if entries[at].kind.ends_with("ACL") { lines(&entries[at]) } else { Vec::new() };
        self.add(entries, at, true, wanted, Vec::new());
    }

    /// The object must be as the entry has it, and not as it was made by the accident.
    pub fn restored(&mut self, entries: &[Entry], at: usize, damaged: Option<&Entry>) {
        let wanted = lines(&entries[at]);
        let unwanted = damaged.map(lines).into_iter().flatten().filter(|line| !wanted.contains(line)).collect();
        self.add(entries, at, true, wanted, unwanted);
    }

    pub fn absent(&mut self, entries: &[Entry], at: usize) {
        self.add(entries, at, false, Vec::new(), lines(&entries[at]));
    }

    /// The object that was added last has another name on the other side of the accident. Its SQL would double it, or drop it.
    pub fn mark_renamed(&mut self) {
        if let Some(last) = self.objects.last_mut() {
            (last.is_renamed, last.listed.sql) = (true, String::new());
        }
    }

    /// Leaves out the objects that the report has already, with a better reason.
    pub async fn save(mut self, config: &InstanceConfig, database: &str, report: &RecoveryReport) -> Result {
        let is_listed = |LeftOut { kind, name, sql }: &LeftOut| {
            report.left_out.iter().any(|one| {
                let is_grant = kind.ends_with("acl") && one.kind == "grant" && sql.contains(&one.sql);
                is_grant
                    || (one.kind == *kind
                        && one.name.strip_prefix(name).is_some_and(|why| why.is_empty() || why.starts_with(" (")))
            })
        };
        let listed =
            BTreeSet::from_iter(self.objects.iter().filter(|one| is_listed(&one.listed)).map(|one| one.key.clone()));
        self.objects.retain(|one| !one.homes.iter().chain([&one.key]).any(|key| listed.contains(key)));
        self.database = database.to_string();
        let (path, owner) = (config.data_dir.join(FILE), config.owner());
        on_disk("write", &path.clone(), move || atomic_files::replace_json(&path, &self, owner, Survives::PowerLoss))
            .await
    }

    fn differences(self, live: &[Entry]) -> Vec<LeftOut> {
        let live: BTreeMap<String, &Entry> = live.iter().map(|entry| (entry.key(), entry)).collect();
        let (mut found, mut whole) = (Vec::new(), BTreeSet::new());
        for one in &self.objects {
            let Some(why) = one.judge(live.get(&one.key).copied()) else { continue };
            if !one.is_present || !live.contains_key(&one.key) {
                whole.insert(&one.key);
            }
            found.push((one, why));
        }
        // A missing table stands for its indexes.
        found.retain(|(one, _)| !one.homes.iter().any(|home| whole.contains(home)));
        let list = |(one, why): (&Expected, &str)| {
            // `CREATE TABLE` cannot mend a table that exists.
            let sql = if one.is_present && one.listed.kind == "table" && live.contains_key(&one.key) {
                String::new()
            } else {
                one.listed.sql.clone()
            };
            LeftOut { kind: one.listed.kind.clone(), name: format!("{} ({why})", one.listed.name), sql }
        };
        found.into_iter().map(list).collect()
    }
}

const OTHER_ORDER: &str = "its columns have another order, because Postgres adds a column only at the end";

impl Expected {
    fn judge(&self, live: Option<&Entry>) -> Option<&'static str> {
        let missing = if self.is_renamed { "the accident has renamed it; rename it back" } else { "it is missing" };
        let Some(live) = live else { return self.is_present.then_some(missing) };
        let found = lines(live);
        let is_damaged = self.unwanted.iter().any(|line| found.contains(line));
        if !self.is_present {
            let made = if self.is_renamed {
                "the accident has given it this name"
            } else {
                "the accident has made it, and it stays"
            };
            return (is_damaged || !live.kind.ends_with("ACL")).then_some(made);
        }
        if is_damaged || self.wanted.iter().any(|line| !found.contains(line)) {
            return Some("it is defined differently now");
        }
        let mut rest = found.iter();
        (live.kind == "TABLE" && !self.wanted.iter().all(|line| rest.any(|other| other == line))).then_some(OTHER_ORDER)
    }
}

impl Instance {
    /// Lists what still differs after the commit of [`Self::load_objects`].
    pub async fn compare_objects(&self, into: &ServerAddress) -> Result<Vec<LeftOut>> {
        compare(&self.config(), into).await
    }

    /// The same for a cluster that was upgraded to `new` since the copy's moment. `pg_dump` refuses a server of a later version.
    pub async fn compare_upgraded_objects(&self, into: &ServerAddress, new: &NewVersion) -> Result<Vec<LeftOut>> {
        compare(&self.config().of_version(new), into).await
    }
}

async fn compare(config: &InstanceConfig, into: &ServerAddress) -> Result<Vec<LeftOut>> {
    let path = config.data_dir.join(FILE);
    let expected = on_disk("read", &path.clone(), move || atomic_files::read_json::<Expectations>(&path)).await?;
    let expected = expected.ok_or_else(|| obstacle("the temporary copy is gone".into()))?;
    let gone = || obstacle(format!("database {} is gone", expected.database));
    let leader = enter(into, &expected.database).await?.ok_or_else(gone)?;
    let cluster = Session::Cluster(leader.client());
    let mut live = entries::read_live(config, cluster, &into.with_database(&expected.database)).await?;
    parts::add(cluster, &mut live, |table| expected.tables.contains(&table.key())).await?;
    Ok(expected.differences(&live))
}
