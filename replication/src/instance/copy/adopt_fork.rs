//! Starts a fork: turns a copy of another cluster's data directory into this member's data, and isolates it from the source cluster.

use crate::atomic_files;
use crate::instance::clients::{objects, scram_verifiers};
use crate::instance::connection::local_sql::Sql;
use crate::instance::connection::role_names;
use crate::instance::data_directory::{mark_complete, mark_partial};
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::handle::processes::kill_leftover_programs;
use crate::instance::{Instance, InstanceConfig, InstanceError};
use pgstead_nofollow as fs;
use pgstead_types::report::{DataIdentity, DataSeen};
use pgstead_types::{ClusterId, Incarnation, MemberId, Secret};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::io;

/// A link's `take_back()` alters one table for each trigger, check and forced row security that the link has suspended.
const TAKE_BACK_TIME_MAX: std::time::Duration = std::time::Duration::from_secs(120);
/// The content of the unfinished-data marker while the data of a seed snapshot is being adopted.
const SEED: &str = "beginning with a snapshot";

/// The outcome of one step in turning a seed snapshot into this member's data. See [`Instance::adopt_seed`].
#[derive(Debug, Serialize, Deserialize)]
pub enum Seeded {
    Marked,
    Adopted,
    /// The data directory was removed instead of being used as a seed. `why` is the error if an attempt to use it failed.
    Discarded {
        why: Option<InstanceError>,
    },
}

/// The roles and passwords that a fork has after it is isolated from its source.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Isolation {
    /// The id of the fork's cluster.
    pub cluster: ClusterId,
    pub owner: String,
    pub owner_password: Secret,
    /// New passwords for other roles. Roles that do not exist are skipped.
    pub passwords: BTreeMap<String, Secret>,
    /// If true, the users' other roles keep the passwords that they have in the source cluster.
    pub keeps_passwords: bool,
    /// The SCRAM verifiers of the cluster that this fork replaces. If set, each role gets its verifier from here, or no password.
    pub verifiers: Option<BTreeMap<String, Secret>>,
}

impl Instance {
    /// Turns the data of member `of`, which the volume was created with, into this incarnation's data. The source's slots and pgstead's
    /// files beside the data directory are removed. Data of any other member is refused. With `identifier`, the data is recovered first and
    /// then gets that system identifier.
    pub async fn adopt_data(&self, of: MemberId, identifier: Option<u64>) -> Result<DataIdentity, InstanceError> {
        let config = self.config();
        match self.data_seen(None).await {
            DataSeen::Present(identity) if identity.incarnation == config.incarnation => return Ok(identity),
            DataSeen::Partial => return self.present_data().await,
            _ => {}
        }
        self.adopt(of, identifier).await
    }

    async fn adopt(&self, of: MemberId, identifier: Option<u64>) -> Result<DataIdentity, InstanceError> {
        if identifier.is_some() {
            // Kill a recovery that an earlier daemon started. Nothing else starts Postgres on data that is not adopted yet.
            self.fence().await?;
        }
        let present = self.detach(of).await?;
        if let Some(identifier) = identifier {
            self.set_system_identifier(identifier, present).await?;
        }
        mark_complete(&self.config()).await
    }

    /// Prepares a snapshot of member `of` for the WAL of a restore. Afterwards no path leads from it to the source's files.
    pub async fn detach_snapshot(&self, of: MemberId) -> Result<(), InstanceError> {
        self.detach(of).await?;
        let data_dir = self.config().data_dir.clone();
        on_disk("prepare", &data_dir.clone(), move || {
            let names = ["standby.signal", "recovery.signal", "postmaster.pid"];
            names.iter().try_for_each(|name| atomic_files::remove(&data_dir.join(name)).map(drop))
        })
        .await
    }

    /// Marks the snapshot that a restore was to begin with as unfinished data, which the restore then discards.
    pub async fn give_up_snapshot(&self) -> Result<(), InstanceError> {
        mark_partial(&self.config(), "removal").await
    }

    async fn detach(&self, of: MemberId) -> Result<Incarnation, InstanceError> {
        let config = self.config();
        self.must_be_down().await?;
        kill_leftover_programs(&self.config()).await?;
        on_disk("make a fork's own", &config.data_dir.clone(), move || {
            let identity: Option<DataIdentity> = atomic_files::read_json(&config.beside_data("identity"))?;
            let present = match identity.map(|identity| identity.incarnation) {
                Some(present) if present.member == of => present,
                other => {
                    let found = other.map_or_else(|| "nobody's".to_string(), |it| format!("member {}'s", it.member));
                    return Err(io::Error::other(format!("it is {found}, expected that of member {of}")));
                }
            };
            // If fork and source shared a directory through a symlink, each would destroy the other's data.
            if let Some(link) = config.link_out_of_volume()? {
                let link = link.display();
                return Err(io::Error::other(format!(
                    "part of it is outside of its volume, through {link}; expected no such link"
                )));
            }
            remove_source_files(&config)?;
            Ok(present)
        })
        .await
    }

    /// Adopts a seed: a snapshot of another cluster's standby, from which this member starts instead of a base backup. The first call only
    /// marks the data as unfinished. The next call adopts the data, or removes it if that fails.
    pub async fn adopt_seed(&self, of: MemberId) -> Result<Seeded, InstanceError> {
        let config = self.config();
        if !fs::exists(config.marker()) {
            let identity = config.beside_data("identity");
            let found: Option<DataIdentity> =
                atomic_files::read_json(&identity).map_err(InstanceError::file("read", &identity))?;
            return match found.map(|found| found.incarnation.member) {
                Some(found) if found == of => mark_partial(&self.config(), SEED).await.map(|()| Seeded::Marked),
                // The data directory does not come from the expected seed snapshot. Accept it if it already belongs to this member, and
                // fail otherwise.
                _ => self.present_data().await.map(|_| Seeded::Adopted),
            };
        }
        let marked: Option<String> =
            atomic_files::read_json(&config.marker()).map_err(InstanceError::file("read", &config.marker()))?;
        if marked.as_deref() != Some(SEED) {
            // Another operation, such as an interrupted base backup, marked the data directory as unfinished, so discard it.
            return self.discard_partial().await.map(|_| Seeded::Discarded { why: None });
        }
        match self.adopt(of, None).await {
            Ok(_) => Ok(Seeded::Adopted),
            Err(why) => {
                self.discard_partial().await?;
                Ok(Seeded::Discarded { why: Some(why) })
            }
        }
    }

    /// True if the catalog shows that [`Instance::isolate`] has run for this fork.
    pub async fn is_isolated(&self, fork: ClusterId) -> Result<bool, InstanceError> {
        let answer = self.query_kept("check whether a fork is isolated", &marked()).await?;
        Ok(answer.into_iter().next().flatten().as_deref() == Some(&mark_of(fork)))
    }

    /// Isolates a fork from its source, on the primary and before clients are admitted. The owner gets a new password, and other roles get
    /// the passwords that `isolation` gives them. Subscriptions are disabled and detached from their slots, and databases that a link had
    /// closed are opened. Returns false if the fork was isolated already.
    pub async fn isolate(&self, isolation: &Isolation) -> Result<bool, InstanceError> {
        let doing = "isolate a fork";
        let config = self.config();
        let (role, mark) = (role_names::REPLICATION_ROLE, mark_of(isolation.cluster));
        let sql = Sql::connect(&config).await?;
        if sql.value(doing, &marked()).await?.as_deref() == Some(&mark) {
            return Ok(false);
        }
        let of_subscriptions = "SELECT DISTINCT datname FROM pg_subscription JOIN pg_database ON pg_database.oid = subdbid \
                                WHERE datallowconn AND datconnlimit <> -2 AND (subenabled OR subslotname IS NOT NULL)";
        for database in sql.values(doing, of_subscriptions).await?.into_iter().flatten() {
            let inside = Sql::try_connect_to(&config, &database).await?;
            let statements = "SELECT format('ALTER SUBSCRIPTION %I DISABLE; ALTER SUBSCRIPTION %I SET (slot_name = NONE)', subname, subname) \
                              FROM pg_subscription WHERE subdbid = (SELECT oid FROM pg_database WHERE datname = current_database())";
            for statement in inside.values(doing, statements).await?.into_iter().flatten() {
                inside.values(doing, &statement).await?;
            }
        }
        let closed = "SELECT datname FROM pg_database WHERE datallowconn AND datconnlimit = 0";
        for database in sql.values(doing, closed).await?.into_iter().flatten() {
            let inside = Sql::try_connect_to(&config, &database).await?;
            // Only a link's own superuser may have written this function. Advancing the sequences would run the code of tables' owners.
            let calls = "SELECT format('SET session_replication_role = replica; SELECT %I.take_back(false)', nspname) FROM pg_proc \
                         JOIN pg_namespace n ON n.oid = pronamespace JOIN pg_roles r ON r.oid = proowner AND r.oid = nspowner \
                         WHERE proname = 'take_back' AND nspname ~ '^pgstead_link_' AND rolsuper AND rolname = nspname || '_admin'";
            for call in inside.values(doing, calls).await?.into_iter().flatten() {
                inside.values_within(doing, &call, TAKE_BACK_TIME_MAX).await?;
            }
        }
        let roles = "SELECT rolname FROM pg_authid WHERE rolname !~ '^pg(_|stead_)' AND rolname <> 'postgres'";
        let roles: Vec<String> = sql.values(doing, roles).await?.into_iter().flatten().collect();
        let verb = if roles.contains(&isolation.owner) { "ALTER" } else { "CREATE" };
        let verifier = scram_verifiers::verifier(&config, &isolation.owner_password).await?;
        let mut statements =
            vec![format!("{verb} ROLE {} LOGIN PASSWORD '{verifier}'", objects::name(&isolation.owner))];
        // An imported owner keeps its password, which pgstead does not know.
        statements.retain(|_| !isolation.owner_password.expose().is_empty());
        for role in &roles {
            let own = match isolation.passwords.get(role) {
                Some(password) => Some(Secret::new(scram_verifiers::verifier(&config, password).await?)),
                None => None,
            };
            let kept = match &isolation.verifiers {
                // Never remove the password of the application database's owner, even if the replaced cluster had none for that role.
                Some(present) if *role == isolation.owner => present.get(role).cloned().map(Some),
                Some(present) => Some(present.get(role).cloned()),
                None if *role == isolation.owner => None,
                None if own.is_some() || !isolation.keeps_passwords => Some(own),
                None => None,
            };
            statements.extend(kept.map(|verifier| objects::take_verifier(role, verifier.as_ref())));
        }
        // `ensure_consumer_role` sets this role's password later. It identifies the current password by the role's comment.
        let consumers = role_names::CONSUMER_ROLE;
        let consumers_known = format!("SELECT 1 FROM pg_authid WHERE rolname = '{consumers}'");
        if sql.value(doing, &consumers_known).await?.is_some() {
            statements.push(format!("ALTER ROLE {consumers} PASSWORD NULL; COMMENT ON ROLE {consumers} IS NULL"));
        }
        statements.push(format!("COMMENT ON ROLE {role} IS '{mark}'"));
        // Keep the password verifiers out of the server log.
        let quiet =
            "SET log_statement = 'none'; SET log_min_duration_statement = -1; SET log_min_error_statement = 'panic'";
        sql.values(doing, quiet).await?;
        // This commit waits for no standby, because every later acknowledged commit follows it in the WAL. A new leader that lacks it
        // isolates the fork again.
        let text = format!("BEGIN; {}; COMMIT", statements.join("; "));
        sql.values(doing, &text).await?;
        Ok(true)
    }
}

/// The comment that the isolating transaction puts on the replication role, to record that this fork is isolated.
fn mark_of(fork: ClusterId) -> String {
    format!("fork {fork}")
}

fn marked() -> String {
    let role = role_names::REPLICATION_ROLE;
    format!("SELECT coalesce(shobj_description(oid, 'pg_authid'), '') FROM pg_authid WHERE rolname = '{role}'")
}

fn remove_source_files(config: &InstanceConfig) -> io::Result<()> {
    let slots = config.data_dir.join("pg_replslot");
    for slot in fs::read_dir(&slots)? {
        fs::remove_dir_all(slot?.path())?;
    }
    fs::open_dir(&slots)?.sync_all()?;
    let name = config.data_dir.file_name().unwrap_or_default().to_string_lossy().into_owned();
    // Keep the identity file and the unfinished-data marker. `mark_complete` replaces the first and removes the second at the end.
    let stays = [config.beside_data("identity"), config.marker()];
    let beside = config.data_dir.parent().unwrap_or(&config.data_dir);
    for entry in fs::read_dir(beside)? {
        let entry = entry?;
        let ours = entry.file_name().to_str().is_some_and(|found| found.starts_with(&format!("{name}.")));
        if !ours || stays.contains(&entry.path()) {
            continue;
        }
        match entry.file_type()?.is_dir() {
            true => fs::remove_dir_all(entry.path())?,
            false => fs::remove_file(entry.path())?,
        }
    }
    config.remove_unused_wal()?;
    atomic_files::sync_parent(&config.data_dir)
}
