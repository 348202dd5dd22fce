//! Plans a physical import from the source's facts: the cluster's spec, every obstacle with its remedy, and the differences to expect.

mod settings;

use pgstead_types::majors;
use pgstead_types::objects::{Kind, check_object};
use pgstead_types::server_address::ServerAddress;
use pgstead_types::source_facts::SourceFacts;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::spec::clients::Method;
use pgstead_types::text::shell_word;
use std::collections::BTreeSet;

/// `pg_basebackup` uses one WAL sender for the files and one for the WAL.
const SENDERS_PER_COPY: u32 = 2;
const NAMED_MAX: usize = 20;

#[derive(Clone, PartialEq, Eq, Debug)]
pub struct ImportObstacle {
    pub problem: String,
    pub remedy: String,
}

#[derive(Clone, Debug)]
pub struct ImportPlan {
    pub spec: ClusterSpec,
    pub obstacles: Vec<ImportObstacle>,
    pub notes: Vec<String>,
}

/// `allowed` has the superusers that the operator accepts, and `slot` is the name of the import's slot.
pub fn plan_import(
    spec: ClusterSpec,
    source: &ServerAddress,
    facts: &SourceFacts,
    allowed: &BTreeSet<String>,
    slot: &str,
) -> ImportPlan {
    let mut plan = ImportPlan { spec, obstacles: Vec::new(), notes: Vec::new() };
    plan.check_server(source, facts);
    if majors::KNOWN.contains(&facts.major) && facts.is_superuser {
        plan.spec.postgres = Some(facts.major);
        plan.check_storage(facts);
        plan.check_replication(facts);
        plan.choose_database(source, facts);
        plan.check_roles(facts, allowed);
        let left_out = settings::carry_settings(&facts.settings, &mut plan.spec);
        plan.note_about(&left_out, "these settings belong to the source's host or to pgstead, and are not carried");
        plan.note_replication(source, facts, slot);
    }
    plan
}

/// The source's obstacles to the promotion of a cluster with this spec. Most of them can only have come since the import.
pub fn obstacles_since_import(
    spec: &ClusterSpec,
    facts: &SourceFacts,
    allowed: &BTreeSet<String>,
) -> Vec<ImportObstacle> {
    let obstacles = superuser_obstacle(&facts.superusers, allowed).into_iter().collect();
    let mut plan = ImportPlan { spec: spec.clone(), obstacles, notes: Vec::new() };
    plan.check_storage(facts);
    if facts.has_patroni && !facts.is_patroni_paused {
        let remedy =
            "run `patronictl pause --wait`; if Patroni is gone, remove patroni.dynamic.json from the data directory";
        plan.refuse("Patroni would start the source again, or promote its standby", remedy);
    }
    let locked_out = listed(facts.md5_roles.iter().filter(|role| !spec.clients.methods.contains_key(*role)));
    if !locked_out.is_empty() {
        let remedy = "give them the method md5 in [clients], or store their passwords as SCRAM on the source";
        plan.refuse(format!("these roles have MD5 passwords, and could not log in: {locked_out}"), remedy);
    }
    plan.obstacles
}

/// The obstacle if the source has superusers that the operator has not accepted.
fn superuser_obstacle(superusers: &BTreeSet<String>, allowed: &BTreeSet<String>) -> Option<ImportObstacle> {
    let first = superusers.difference(allowed).next()?;
    Some(ImportObstacle {
        problem: format!(
            "these roles could log in and run programs on pgstead's hosts: {}",
            listed(superusers.difference(allowed))
        ),
        remedy: format!(
            "accept each with `cluster import --allow-superuser {}`, or change it on the source: NOLOGIN, NOSUPERUSER, or on \
             Postgres 15 NOCREATEROLE",
            shell_word(first)
        ),
    })
}

fn listed<'a>(names: impl IntoIterator<Item = &'a String>) -> String {
    let mut names = names.into_iter().map(String::as_str);
    let named = names.by_ref().take(NAMED_MAX).collect::<Vec<_>>().join(", ");
    match names.count() {
        0 => named,
        more => format!("{named} and {more} more"),
    }
}

impl ImportPlan {
    pub fn refuse(&mut self, problem: impl Into<String>, remedy: impl Into<String>) {
        self.obstacles.push(ImportObstacle { problem: problem.into(), remedy: remedy.into() });
    }

    fn note_about<'a>(&mut self, names: impl IntoIterator<Item = &'a String>, text: &str) {
        self.notes
            .extend(Some(listed(names)).filter(|names| !names.is_empty()).map(|names| format!("{text}: {names}")));
    }

    fn check_server(&mut self, source: &ServerAddress, facts: &SourceFacts) {
        let version = &facts.version;
        if facts.major < majors::OLDEST {
            self.refuse(
                format!("the source runs Postgres {version}; a copy needs {} or later", majors::OLDEST),
                "use --logical",
            );
        } else if let Err(problem) = majors::check_not_too_new(facts.major) {
            self.refuse(problem, "upgrade pgstead");
        } else if self.spec.postgres.is_some_and(|asked| asked != facts.major) {
            let remedy = "leave out --postgres and upgrade afterwards, or use --logical";
            self.refuse(format!("a copy keeps the source's major version, {}", facts.major), remedy);
        }
        if !facts.is_superuser {
            let remedy = "put a superuser into the address; for a managed service, use --logical";
            self.refuse(format!("role {} is no superuser on the source", source.user), remedy);
        }
        if self.spec.locale.is_some() || self.spec.encoding.is_some() {
            self.refuse("a copy keeps the source's locale and encoding", "leave out --locale and --encoding");
        }
    }

    fn check_storage(&mut self, facts: &SourceFacts) {
        self.note_about(&facts.tablespaces, "these tablespaces keep their names, and move into each member's volume");
        if !facts.relative_tablespaces.is_empty() {
            let problem = format!("these tablespaces have relative links: {}", listed(&facts.relative_tablespaces));
            self.refuse(problem, "give their links in pg_tblspc absolute paths, or use --logical");
        }
        if !facts.databases.contains_key("postgres") {
            self.refuse("the source has no database postgres", "run CREATE DATABASE postgres there");
        }
        if facts.settings.get("full_page_writes").is_some_and(|value| !pgstead_types::settings::is_on(value)) {
            let remedy = "turn it on, reload, and run CHECKPOINT";
            self.refuse(
                "the source has full_page_writes off, so members could neither be copied nor survive a crash",
                remedy,
            );
        }
        if !facts.has_checksums {
            self.notes.push("the source has no data checksums; pgstead turns them on in its copy".to_string());
        }
        self.note_about(&facts.unlogged_tables, "these unlogged tables will be empty");
    }

    fn check_replication(&mut self, facts: &SourceFacts) {
        // The cluster inherits `max_wal_senders`. All standbys may be copied at once, and the former source may follow.
        let members = [self.spec.members, self.spec.warm, self.spec.autoscale.readers_max()].map(u32::from);
        let needed = SENDERS_PER_COPY * members.iter().sum::<u32>() + 2;
        if facts.max_wal_senders < needed || facts.free_wal_senders < SENDERS_PER_COPY.into() {
            let problem = format!(
                "the source has {} WAL senders, of which {} are free; the import needs {needed}, and {SENDERS_PER_COPY} free",
                facts.max_wal_senders, facts.free_wal_senders
            );
            self.refuse(problem, "raise max_wal_senders there, with wal_level replica or logical, and restart it");
        }
        if facts.free_slots < 1 {
            self.refuse(
                "the source has no free replication slot",
                "drop an unused slot, or raise max_replication_slots",
            );
        }
        if facts.settings.get("synchronous_standby_names").is_some_and(|names| names.contains('*')) {
            let problem =
                "synchronous_standby_names has a *, so the source would count the import as its synchronous standby";
            self.refuse(problem, "name the source's standbys in that setting");
        }
    }

    fn note_replication(&mut self, source: &ServerAddress, facts: &SourceFacts, slot: &str) {
        self.note_about(
            &facts.logical_slots,
            "these logical slots are not carried, so their consumers must start again",
        );
        if facts.standbys >= source.hosts.len() {
            let note =
                "the source has standbys that the address does not list; list every host that can become its primary";
            self.notes.push(note.to_string());
        }
        if facts.settings.get("max_slot_wal_keep_size").is_none_or(|size| size == "-1") {
            self.notes.push(format!(
                "the slot {slot} can fill the source's disk while the import is down; set max_slot_wal_keep_size there"
            ));
        }
        if facts.has_patroni {
            self.notes.push(format!(
                "Patroni drops slots that it does not know; run `patronictl edit-config -s slots.{slot}.type=physical`"
            ));
        }
    }

    /// The spec's database and owner must exist. Unless the operator has named them, they come from the source.
    fn choose_database(&mut self, source: &ServerAddress, facts: &SourceFacts) {
        let defaults = ClusterSpec::named(&self.spec.name);
        let usable = |name: &&String| facts.databases.contains_key(*name) && check_object(Kind::Database, name).is_ok();
        let found = [&source.database, &defaults.database].into_iter().chain(facts.databases.keys()).find(usable);
        if let Some(found) = found.filter(|_| self.spec.database == defaults.database) {
            self.spec.database.clone_from(found);
        }
        let Some(owner) = facts.databases.get(&self.spec.database) else {
            let remedy = "name the application's database with --database, or create it on the source";
            return self.refuse(format!("the source has no database {}", self.spec.database), remedy);
        };
        if self.spec.owner == defaults.owner
            && check_object(Kind::Role, owner).is_ok()
            && !facts.superusers.contains(owner)
        {
            self.spec.owner.clone_from(owner);
        }
        // Every fork gives the owner a password, and prints it.
        if !facts.roles.contains(&self.spec.owner) || facts.superusers.contains(&self.spec.owner) {
            let remedy = "name a role with --owner, or create one on the source; no object changes its owner";
            self.refuse(
                format!("the cluster's owner {} must exist on the source, and be no superuser", self.spec.owner),
                remedy,
            );
        }
    }

    fn check_roles(&mut self, facts: &SourceFacts, allowed: &BTreeSet<String>) {
        self.obstacles.extend(superuser_obstacle(&facts.superusers, allowed));
        for role in allowed.difference(&facts.roles) {
            self.refuse(format!("the source has no role {role}"), "correct --allow-superuser");
        }
        for role in &facts.md5_roles {
            self.spec.clients.methods.entry(role.clone()).or_insert(Method::Md5);
        }
        self.note_about(&facts.md5_roles, "these roles have MD5 passwords, and get the method md5 in [clients]");
        self.note_about(&facts.replication_roles, "these roles lose REPLICATION at the promotion");
        self.notes.push(
            "pg_hba.conf is not carried: clients need TLS and a password, and the role postgres is refused".into(),
        );
    }
}

#[cfg(test)]
mod tests;
