//! Plans a logical import: the new cluster, its link, and every obstacle.

use crate::admin_requests::node_backend::NodeBackend;
use pgstead_api::backend::Rejected;
use pgstead_api::links::{LogicalImportBody, LogicalImportView};
use pgstead_replication::link::{Survey, survey};
use pgstead_types::links::{Link, LinkEnd, Purpose};
use pgstead_types::objects::{Kind, check_object};
use pgstead_types::record::{Command, MOVING, NewCluster};
use pgstead_types::software::{self, SoftwareUsed, locale_key};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::spec::clients::Method;
use pgstead_types::{LinkId, WallTime};

/// The schema is restored in one transaction. Postgres' default lock table holds the locks for about this many tables with their indexes.
const TABLES_PER_64_LOCKS: u64 = 600;
/// From about this number on, the first copy spends more time on reading the publication than on starting its workers.
const MANY_TABLES: u64 = 3000;

impl NodeBackend {
    /// Returns the plan, and the command that begins it.
    pub(super) async fn plan_logical_import(
        &self,
        asked: &LogicalImportBody,
    ) -> Result<(LogicalImportView, Command), Rejected> {
        self.ensure_format(MOVING, "an import").await?;
        let found = survey(&asked.source, &asked.also_databases, &asked.allow_superusers).await;
        let mut found = found.map_err(|error| Rejected::Conflict { why: error.to_string() })?;
        let spec = fitted(asked.spec.clone(), &mut found);
        let mut new = self.checked_cluster(spec, |record, spec| record.check_project(None, spec)).await?;
        if let Some(password) = asked.source.password.clone().filter(|_| found.user == new.spec.owner) {
            new.secrets.owner_password = password;
        } else if found.roles.contains(&new.spec.owner) {
            // The owner keeps its password, which pgstead does not know. Postgres stores an empty password as none.
            new.secrets.owner_password = Default::default();
        }
        let mut obstacles = self.obstacles_on_hosts(&new, &found);
        obstacles.append(&mut found.obstacles);
        found.notes.extend(notes_on_version_and_time(&found, new.postgres_major));
        let view = LogicalImportView {
            source: asked.source.to_string(),
            source_postgres: found.major,
            postgres: new.postgres_major,
            databases: found.databases.iter().map(|database| database.to.clone()).collect(),
            tables: found.tables,
            size_bytes: found.size.0,
            obstacles,
            notes: found.notes,
        };
        let (id, at, from) =
            (LinkId::from_uuid(uuid::Uuid::now_v7()), WallTime::now(), LinkEnd::Server(asked.source.clone()));
        let link = Link::new(id, new.spec.name.clone(), Purpose::Import, from, new.id, crate::pki::random_secret(), at);
        let link = Link { databases: found.databases, superusers: asked.allow_superusers.clone(), ..link };
        Ok((view, Command::ImportByLink { at, cluster: Box::new(new), link: Box::new(link) }))
    }

    fn obstacles_on_hosts(&self, new: &NewCluster, found: &Survey) -> Vec<String> {
        let (record, view, major) = (self.consensus.record(), self.controller.view(), new.postgres_major);
        if major < found.major {
            let needed = found.major;
            return vec![format!(
                "the cluster would run Postgres {major}; install {needed} or later, and name it with --postgres"
            )];
        }
        let used = SoftwareUsed {
            extensions: found.extensions.iter().map(|name| (name.clone(), String::new())).collect(),
            locales: found.locales.iter().map(|name| locale_key(name)).collect(),
            ..SoftwareUsed::default()
        };
        let lacking = |node| {
            let installed = view.as_ref()?.observed.nodes.get(&node)?.report.software.as_ref()?;
            let (name, what) =
                (&record.nodes.get(&node)?.name, software::named(&record.lacks(&new.spec, installed, major, &used))?);
            Some(format!("node {name} lacks {what} for Postgres {major}; install that, or drop it on the source"))
        };
        new.members.iter().filter_map(|member| lacking(member.node)).collect()
    }
}

fn notes_on_version_and_time(found: &Survey, major: u16) -> Vec<String> {
    let (source, tables) = (found.major, found.tables);
    let version = format!(
        "the source runs Postgres {source}, and the cluster will run {major}; --postgres chooses another version"
    );
    let time = format!(
        "Postgres reads the list of all {tables} tables for the first copy of each, which can take hours; a physical import does not"
    );
    [(source < major).then_some(version), (tables >= MANY_TABLES).then_some(time)].into_iter().flatten().collect()
}

/// Fills in the source's values where the spec has its defaults, and names the databases in the new cluster.
fn fitted(mut spec: ClusterSpec, found: &mut Survey) -> ClusterSpec {
    let default = ClusterSpec::named(&spec.name);
    if let Some((first, others)) = found.databases.split_first_mut() {
        if spec.database == default.database && check_object(Kind::Database, &first.from).is_ok() {
            spec.database.clone_from(&first.from);
        }
        first.to.clone_from(&spec.database);
        found
            .notes
            .extend((first.from != first.to).then(|| format!("database {} will be named {}", first.from, first.to)));
        let taken =
            others.iter().filter(|other| other.to == first.to || check_object(Kind::Database, &other.to).is_err());
        found.obstacles.extend(taken.map(|other| {
            format!("the name {} is taken in the new cluster; put that database into the address, and rename it with --database", other.to)
        }));
    }
    if spec.owner == default.owner && check_object(Kind::Role, &found.owner).is_ok() {
        spec.owner.clone_from(&found.owner);
    }
    // The way back publishes from this cluster.
    spec.logical_replication = true;
    for role in &found.md5_roles {
        spec.clients.methods.entry(role.clone()).or_insert(Method::Md5);
        found.notes.push(format!("role {role} has an md5 password, and gets the method md5"));
    }
    let (count, locks) = (found.databases.len() as u64, 64 * found.tables.div_ceil(TABLES_PER_64_LOCKS));
    // Each database needs an apply worker, and its first copy two more.
    let raised = [
        ("max_logical_replication_workers", count + 2, 4),
        ("max_worker_processes", count + 6, 8),
        ("max_locks_per_transaction", locks, 64),
    ];
    let raised = raised
        .into_iter()
        .filter(|(_, needed, default)| needed > default)
        .map(|(name, needed, _)| (name.to_string(), needed.to_string()));
    for (name, value) in found.settings.clone().into_iter().chain(raised) {
        if spec.setting(&name).is_none() {
            spec.settings.insert(name, value);
        }
    }
    spec
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_new_major_version_and_a_slow_copy_are_announced() {
        let notes =
            |tables, major| notes_on_version_and_time(&Survey { major: 15, tables, ..Survey::default() }, major);
        assert!(notes(200, 15).is_empty());
        assert!(notes(200, 18).concat().contains("will run 18"));
        assert!(notes(20_000, 15).concat().contains("all 20000 tables"));
    }
}
