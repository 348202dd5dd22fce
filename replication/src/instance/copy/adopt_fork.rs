//! Data of another cluster's member, as a volume was made with it, becomes this member's own: the beginning of a fork.

use crate::files;
use crate::instance::clients::{objects, scram_verifiers};
use crate::instance::connection::local_sql::Sql;
use crate::instance::connection::role_names;
use crate::instance::data_directory::{mark_complete, mark_partial};
use crate::instance::disk::blocking_io::on_disk;
use crate::instance::handle::processes::kill_leftover_programs;
use crate::instance::{Instance, InstanceConfig, InstanceError};
use pgstead_nofollow as fs;
use pgstead_types::report::{DataIdentity, DataSeen};
use pgstead_types::{ClusterId, MemberId, Secret};
use std::collections::BTreeMap;
use std::io;

/// What the mark says of data that a seed has brought.
const SEED: &str = "beginning with a snapshot";

/// What has become of a seed.
#[derive(Debug)]
pub enum Seeded {
    Marked,
    Adopted,
    /// Nothing is there any more. `why`: it could not be adopted.
    Discarded {
        why: Option<InstanceError>,
    },
}

/// Who may still use a fork, and how.
#[derive(Clone, Debug)]
pub struct Isolation {
    /// The fork.
    pub cluster: ClusterId,
    pub owner: String,
    pub owner_password: Secret,
    /// Of further roles, where they are there.
    pub passwords: BTreeMap<String, Secret>,
    /// Roles that are not pgstead's keep the passwords that they have in the source.
    pub keeps_passwords: bool,
    /// What the Postgres keeps of passwords whose place this one takes: every role gets its own of these, or none.
    pub verifiers: Option<BTreeMap<String, Secret>>,
}

impl Instance {
    /// Makes the data of member `of` this incarnation's, whose volume has it. What only the source can use goes: slots, and what was
    /// kept beside the data. Anything else than that member's data is left alone. With `identifier` it gets that one, and recovers first.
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
        let config = self.config();
        if identifier.is_some() {
            // A recovery that an earlier daemon began: nobody else starts a Postgres on data that is not this member's yet.
            self.fence().await?;
        }
        self.must_be_down().await?;
        kill_leftover_programs(&self.config()).await?;
        let present = on_disk("make a fork's own", &config.data_dir.clone(), move || {
            let identity: Option<DataIdentity> = files::read_json(&config.beside_data("identity"))?;
            let present = match identity.map(|identity| identity.incarnation) {
                Some(present) if present.member == of => present,
                other => {
                    let found = other.map_or_else(|| "nobody's".to_string(), |it| format!("member {}'s", it.member));
                    return Err(io::Error::other(format!("it is {found}, expected that of member {of}")));
                }
            };
            // Two that share a folder would destroy each other's data.
            if let Some(link) = config.link_out_of_volume()? {
                let link = link.display();
                return Err(io::Error::other(format!(
                    "part of it is outside of its volume, through {link}; expected no such link"
                )));
            }
            remove_source_files(&config)?;
            Ok(present)
        })
        .await?;
        if let Some(identifier) = identifier {
            self.set_system_identifier(identifier, present).await?;
        }
        mark_complete(&self.config()).await
    }

    /// The same for a member that begins with a snapshot of another cluster's standby and could be copied instead. The first call marks
    /// the data as unfinished and leaves it so, the next one makes it this member's own, or removes it where that cannot be done.
    pub async fn adopt_seed(&self, of: MemberId) -> Result<Seeded, InstanceError> {
        let config = self.config();
        if !fs::exists(config.marker()) {
            let identity = config.beside_data("identity");
            let found: Option<DataIdentity> =
                files::read_json(&identity).map_err(InstanceError::file("read", &identity))?;
            return match found.map(|found| found.incarnation.member) {
                Some(found) if found == of => mark_partial(&self.config(), SEED).await.map(|()| Seeded::Marked),
                // Nobody's that is known here.
                _ => self.present_data().await.map(|_| Seeded::Adopted),
            };
        }
        let marked: Option<String> =
            files::read_json(&config.marker()).map_err(InstanceError::file("read", &config.marker()))?;
        if marked.as_deref() != Some(SEED) {
            // A copy that was cut short.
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

    /// Whether what this member has is that of a fork that was cut off from its source.
    pub async fn is_isolated(&self, fork: ClusterId) -> Result<bool, InstanceError> {
        let answer = self.query_kept("check whether a fork is isolated", &marked()).await?;
        Ok(answer.into_iter().next().flatten().as_deref() == Some(&mark_of(fork)))
    }

    /// Cuts a fork off from what its source is connected to, once, before anyone is let in: the owner gets its own password, the other
    /// roles none, subscriptions stand still and forget their slots. On the primary. Whether it did so now.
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
        let roles = "SELECT rolname FROM pg_authid WHERE rolname !~ '^pg(_|stead_)' AND rolname <> 'postgres'";
        let roles: Vec<String> = sql.values(doing, roles).await?.into_iter().flatten().collect();
        let verb = if roles.contains(&isolation.owner) { "ALTER" } else { "CREATE" };
        let verifier = scram_verifiers::verifier(&config, &isolation.owner_password).await?;
        let mut statements =
            vec![format!("{verb} ROLE {} LOGIN PASSWORD '{verifier}'", objects::name(&isolation.owner))];
        for role in &roles {
            let own = match isolation.passwords.get(role) {
                Some(password) => Some(Secret::new(scram_verifiers::verifier(&config, password).await?)),
                None => None,
            };
            let kept = match &isolation.verifiers {
                // The owner always has one.
                Some(present) if *role == isolation.owner => present.get(role).cloned().map(Some),
                Some(present) => Some(present.get(role).cloned()),
                None if *role == isolation.owner => None,
                None if own.is_some() || !isolation.keeps_passwords => Some(own),
                None => None,
            };
            statements.extend(kept.map(|verifier| objects::take_verifier(role, verifier.as_ref())));
        }
        // Their role is tended later, by a mark that tells which password it has.
        let consumers = role_names::CONSUMER_ROLE;
        let consumers_known = format!("SELECT 1 FROM pg_authid WHERE rolname = '{consumers}'");
        if sql.value(doing, &consumers_known).await?.is_some() {
            statements.push(format!("ALTER ROLE {consumers} PASSWORD NULL; COMMENT ON ROLE {consumers} IS NULL"));
        }
        statements.push(format!("COMMENT ON ROLE {role} IS '{mark}'"));
        // What the statements say stays out of logs.
        let quiet =
            "SET log_statement = 'none'; SET log_min_duration_statement = -1; SET log_min_error_statement = 'panic'";
        sql.values(doing, quiet).await?;
        // It waits for no standby: all that is acknowledged later comes after it in the log. A leader that lacks it does it again.
        let text = format!("BEGIN; {}; COMMIT", statements.join("; "));
        sql.values(doing, &text).await?;
        Ok(true)
    }
}

/// What the role that replicates is commented with, in the transaction that isolates a fork.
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
    // The mark goes last, with the adoption itself.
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
    files::sync_parent(&config.data_dir)
}
