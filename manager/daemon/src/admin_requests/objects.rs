//! The operator's requests about databases, roles, extensions and passwords. The leader's Postgres executes them, and the record keeps the
//! passwords.

use super::node_backend::{NodeBackend, earlier_version, internal, node_of};
use crate::network::calls::{Call, FOR_OPERATOR};
use crate::pki;
use pgstead_api::backend::{PasswordAsked, Rejected};
use pgstead_types::objects::{
    DatabaseSpec, Kind, ObjectsAnswer, ObjectsAsked, RoleSeen, RoleSpec, check_form, check_object,
};
use pgstead_types::record::{ClusterChange, ClusterRecord, SAFEGUARDS, SETTINGS_CHANGE};
use pgstead_types::software::{self, SoftwareUsed};
use pgstead_types::spec::clients::Method;
use pgstead_types::spec::{CONSUMER_ROLE, ClusterSpec};
use pgstead_types::{ClusterId, MemberId, Secret};
use std::collections::BTreeMap;

/// Runs a request about roles, databases or sessions on a member's Postgres.
pub const OBJECTS: Call<ObjectsAsked, ObjectsAnswer> = Call::new("/internal/members/{member}/objects", FOR_OPERATOR);

/// How long a request waits for the leader to report that it has set a password. The leader retries a failed attempt after 5 s.
const SETTLE_TIMEOUT: std::time::Duration = std::time::Duration::from_secs(20);

impl NodeBackend {
    pub(crate) async fn asked_of_leader(
        &self,
        cluster: ClusterId,
        asked: ObjectsAsked,
    ) -> Result<ObjectsAnswer, Rejected> {
        let held = self.cluster(cluster)?;
        held.check_active()?;
        check(&held, &asked)?;
        match asked {
            ObjectsAsked::CreateRole { name, role, password } => self.ensure_role(&held, name, role, password).await,
            ObjectsAsked::CreateDatabase { name, database } => self.ensure_database(&held, name, database).await,
            ObjectsAsked::UpdateExtension { name, database } => {
                self.check_format(SAFEGUARDS, "to update an extension")?;
                let list = ObjectsAsked::ListExtensions { database: Some(database.clone()) };
                if let ObjectsAnswer::Extensions(all) = self.ask_leader(&held, list).await? {
                    let newer =
                        all.into_iter().filter(|one| one.name == name).filter_map(|one| Some((one.name, one.newer?)));
                    self.check_hosts_have(
                        &held,
                        &held.spec,
                        &SoftwareUsed { extensions: newer.collect(), ..SoftwareUsed::default() },
                    )?;
                }
                self.ask_leader(&held, ObjectsAsked::UpdateExtension { name, database }).await
            }
            ObjectsAsked::CreateExtension { name, database } => {
                self.check_installed(&held, std::iter::once(&name))?;
                self.ask_leader(&held, ObjectsAsked::CreateExtension { name, database }).await
            }
            ObjectsAsked::DropRole { name } => {
                let dropped = self.ask_leader(&held, ObjectsAsked::DropRole { name: name.clone() }).await?;
                self.forget_password(cluster, name).await;
                Ok(dropped)
            }
            ObjectsAsked::ListSessions => Ok(ObjectsAnswer::ClusterSessions(self.client_sessions(&held).await)),
            other => self.ask_leader(&held, other).await,
        }
    }

    /// Creates the role, or gives an existing one the options that the request names.
    async fn ensure_role(
        &self,
        held: &ClusterRecord,
        name: String,
        role: RoleSpec,
        password: Option<Secret>,
    ) -> Result<ObjectsAnswer, Rejected> {
        if role.createdb.is_some() {
            self.check_format(SAFEGUARDS, "a role with createdb")?;
        }
        if role.logs_in() {
            self.check_format(SETTINGS_CHANGE, "to create a role with a password")?;
        }
        if self.listed_role(held, &name).await?.is_some() {
            return self.alter_role(held, name, role, password).await;
        }
        if !role.logs_in() {
            return self.ask_leader(held, ObjectsAsked::CreateRole { name, role, password: None }).await;
        }
        // Record the password first, so that an interruption cannot leave a role with an unknown password.
        let password = password.unwrap_or_else(pki::random_secret);
        self.record_password(held.id, name.clone(), Some(password.clone()), false).await?;
        let made = ObjectsAsked::CreateRole { name: name.clone(), role, password: Some(password) };
        let made = self.ask_leader(held, made).await;
        // A statement that timed out may still succeed. Forget the password only if the leader confirms that the role does not exist.
        if made.is_err() && matches!(self.listed_role(held, &name).await, Ok(None)) {
            self.forget_password(held.id, name).await;
        }
        made
    }

    async fn alter_role(
        &self,
        held: &ClusterRecord,
        name: String,
        role: RoleSpec,
        password: Option<Secret>,
    ) -> Result<ObjectsAnswer, Rejected> {
        let mut answer = ObjectsAnswer::Done { changed: false };
        // While some host runs an older build, a request to create a role behaves as in that build: it does not alter an existing role.
        if self.check_format(SAFEGUARDS, "").is_ok() {
            answer = self.ask_leader(held, ObjectsAsked::AlterRole { name: name.clone(), role }).await?;
        }
        let Some(password) = password else { return Ok(answer) };
        let check = ObjectsAsked::CheckPassword { role: name.clone(), password: password.clone() };
        let has_it = matches!(self.ask_leader(held, check).await?, ObjectsAnswer::Password { fits: true });
        if has_it && held.password(&name) == Some(&password) {
            return Ok(answer);
        }
        self.new_password(held.id, name, PasswordAsked::Set(password)).await?;
        Ok(ObjectsAnswer::Altered)
    }

    /// Creates the database, or gives an existing one the owner and the extensions that the request names.
    async fn ensure_database(
        &self,
        held: &ClusterRecord,
        name: String,
        mut database: DatabaseSpec,
    ) -> Result<ObjectsAnswer, Rejected> {
        if !database.locale_choice().is_default() {
            self.check_format(SAFEGUARDS, "a database with a locale or an encoding")?;
        }
        self.check_hosts_have(held, &held.spec, &needed_by([&database]))?;
        let asked_owner = database.owner.clone().filter(|_| self.check_format(SAFEGUARDS, "").is_ok());
        database.owner.get_or_insert_with(|| held.spec.owner.clone());
        match (self.ask_leader(held, ObjectsAsked::CreateDatabase { name: name.clone(), database }).await?, asked_owner)
        {
            (ObjectsAnswer::Done { changed: false }, Some(owner)) => {
                self.ask_leader(held, ObjectsAsked::SetDatabaseOwner { name, owner }).await
            }
            (answer, _) => Ok(answer),
        }
    }

    async fn listed_role(&self, held: &ClusterRecord, role: &str) -> Result<Option<RoleSeen>, Rejected> {
        match self.ask_leader(held, ObjectsAsked::ListRoles).await? {
            ObjectsAnswer::Roles(all) => Ok(all.into_iter().find(|one| one.name == role)),
            _ => Err(internal("the leader's node sent an unexpected answer")),
        }
    }

    async fn record_password(
        &self,
        cluster: ClusterId,
        role: String,
        password: Option<Secret>,
        has_it: bool,
    ) -> Result<(), Rejected> {
        self.change(cluster, None, ClusterChange::ChangePassword { role, password, has_it }).await
    }

    /// Removes the password of a role that no longer exists from the record, if it is recorded.
    async fn forget_password(&self, cluster: ClusterId, role: String) {
        let is_recorded = self.cluster(cluster).is_ok_and(|held| held.secrets.roles.known.contains_key(&role));
        if is_recorded && let Err(why) = self.record_password(cluster, role, None, false).await {
            tracing::info!(%cluster, %why, "the password of a dropped role is still recorded");
        }
    }

    async fn ask_leader(&self, cluster: &ClusterRecord, asked: ObjectsAsked) -> Result<ObjectsAnswer, Rejected> {
        let leader = cluster.leadership.leader().filter(|_| cluster.is_confirmed()).ok_or_else(|| {
            Rejected::Conflict { why: format!("{} has no leader now; try again when it has one", cluster.spec.name) }
        })?;
        let node = node_of(cluster, leader)?;
        if node == self.consensus.node() {
            return self.instances.objects(leader, &asked).await.map_err(|why| Rejected::Conflict { why });
        }
        self.ask_node(node, OBJECTS.of(leader), &asked).await?.ok_or_else(earlier_version)
    }

    /// Checks that every member's host has the extensions and locales that the new spec's databases need.
    pub(crate) fn check_extensions(&self, held: &ClusterRecord, spec: &ClusterSpec) -> Result<(), Rejected> {
        match held.spec.databases == spec.databases {
            true => Ok(()),
            false => self.check_hosts_have(held, spec, &needed_by(spec.databases.values())),
        }
    }

    /// Checks that every member's host has these extensions. A missing extension would stop working when that member becomes the leader.
    pub(crate) fn check_installed<'a>(
        &self,
        cluster: &ClusterRecord,
        extensions: impl Iterator<Item = &'a String>,
    ) -> Result<(), Rejected> {
        let extensions: BTreeMap<String, String> = extensions.map(|name| (name.clone(), String::new())).collect();
        self.check_hosts_have(cluster, &cluster.spec, &SoftwareUsed { extensions, ..SoftwareUsed::default() })
    }

    pub(super) fn check_hosts_have(
        &self,
        cluster: &ClusterRecord,
        spec: &ClusterSpec,
        used: &SoftwareUsed,
    ) -> Result<(), Rejected> {
        if let Some(image) = self.consensus.record().image_of(spec) {
            return super::lacking_software::check_image_has(image, used);
        }
        let view = self.controller.view().ok_or(Rejected::NotController)?;
        let lacking: Vec<String> = cluster
            .members
            .values()
            .filter_map(|member| {
                let host = view.observed.nodes.get(&member.node)?.report.software.as_ref()?;
                let lacks = software::named(&host.lacks(cluster.postgres_major, used))?;
                Some(format!("{} lacks {lacks}", member.name))
            })
            .collect();
        match lacking.is_empty() {
            true => Ok(()),
            false => Err(Rejected::Conflict {
                why: format!(
                    "some members' hosts lack software: {}. Install the package there first; pgstead detects it within 30 s",
                    lacking.join("; ")
                ),
            }),
        }
    }

    /// Records a role's new password. Returns whether the leader has set it. If not, the next leader sets it as soon as possible.
    pub(crate) async fn new_password(
        &self,
        cluster: ClusterId,
        role: String,
        asked: PasswordAsked,
    ) -> Result<bool, Rejected> {
        let held = self.cluster(cluster)?;
        self.check_format(SETTINGS_CHANGE, "to change a password")?;
        let taken_over = matches!(asked, PasswordAsked::TakeOver(_));
        let password = match asked {
            PasswordAsked::Rotate => {
                self.check_role(&held, &role).await?;
                pki::random_secret()
            }
            PasswordAsked::Set(password) => {
                self.check_role(&held, &role).await?;
                password
            }
            PasswordAsked::TakeOver(password) => {
                let question = ObjectsAsked::CheckPassword { role: role.clone(), password: password.clone() };
                match self.ask_leader(&held, question).await? {
                    ObjectsAnswer::Password { fits: true } => password,
                    _ if held.spec.clients.method_of(&role) != Method::Md5
                        && self.listed_role(&held, &role).await?.is_some_and(|listed| listed.password_md5) =>
                    {
                        return Err(Rejected::Conflict {
                            why: format!(
                                "role {role} has an MD5 password, and only SCRAM passwords can log in without the method md5; store the same password \
                                 again with --set, or make a new one with --rotate"
                            ),
                        });
                    }
                    _ => {
                        return Err(Rejected::Conflict {
                            why: format!("role {role} has another password than this one; nothing was changed"),
                        });
                    }
                }
            }
        };
        self.record_password(cluster, role.clone(), Some(password.clone()), taken_over).await?;
        if taken_over {
            return Ok(true);
        }
        // Try to set the password at once. If that fails, the leader's node finds the pending password in the record.
        let given = self.ask_leader(&held, ObjectsAsked::GivePassword { role: role.clone(), password }).await.is_ok();
        if role == CONSUMER_ROLE || !held.is_confirmed() {
            return Ok(given);
        }
        // Wait until the password is no longer pending. Until then the leader overwrites the role's password, even one set later by SQL.
        let mut record = self.consensus.watch_record();
        let settled = record.wait_until(|record| {
            record.clusters.get(&cluster).is_some_and(|now| !now.secrets.roles.waiting.contains(&role))
        });
        Ok(matches!(tokio::time::timeout(SETTLE_TIMEOUT, settled).await, Ok(Ok(_))) || given)
    }

    async fn check_role(&self, held: &ClusterRecord, role: &str) -> Result<(), Rejected> {
        if role == held.spec.owner || role == CONSUMER_ROLE {
            return Ok(());
        }
        match self.listed_role(held, role).await? {
            Some(RoleSeen { login: true, .. }) => Ok(()),
            _ => Err(Rejected::NotFound { what: "role that can log in", id: role.to_string() }),
        }
    }

    /// Reads the leader's password verifiers, for a cluster that will replace this one. Returns `None` if the leader does not answer or a
    /// host runs a build that is too old. The recorded passwords are then used.
    pub(crate) async fn present_passwords(&self, cluster: &ClusterRecord) -> Option<BTreeMap<String, Secret>> {
        self.check_format(SETTINGS_CHANGE, "").ok()?;
        match self.ask_leader(cluster, ObjectsAsked::Verifiers).await {
            Ok(ObjectsAnswer::Verifiers(all)) => Some(all),
            _ => None,
        }
    }
}

/// Returns the software that a host must have for these databases: their extensions, in any version, and their locales.
fn needed_by<'a>(databases: impl IntoIterator<Item = &'a DatabaseSpec>) -> SoftwareUsed {
    let mut used = SoftwareUsed::default();
    for database in databases {
        used.extensions.extend(database.extensions.iter().map(|name| (name.clone(), String::new())));
        used.locales.extend(database.locale.as_deref().map(software::locale_key));
    }
    used
}

/// Refuses invalid names, and refuses to drop an object that the spec would recreate or that the cluster needs.
fn check(cluster: &ClusterRecord, asked: &ObjectsAsked) -> Result<(), Rejected> {
    let spec = &cluster.spec;
    let in_spec = |what: &str, name: &str| {
        Err(Rejected::Conflict {
            why: format!(
                "{what} {name} is in the spec of {} and would be recreated; take it out of the spec first",
                spec.name
            ),
        })
    };
    let own = |what: &str, name: &str| {
        Err(Rejected::Conflict {
            why: format!(
                "{name} is the cluster's own {what}, which the connection strings of {} name, and cannot be dropped; to remove \
                 it, delete the cluster",
                spec.name
            ),
        })
    };
    match asked {
        ObjectsAsked::CreateRole { name, role, .. } => {
            let one = [(name.clone(), role.clone())].into();
            pgstead_types::objects::check_objects(&one, &BTreeMap::new())?;
        }
        ObjectsAsked::CreateDatabase { name, database } => {
            let one = [(name.clone(), database.clone())].into();
            pgstead_types::objects::check_objects(&BTreeMap::new(), &one)?;
        }
        ObjectsAsked::CreateExtension { name, database } | ObjectsAsked::UpdateExtension { name, database } => {
            check_object(Kind::Extension, name)?;
            check_form(Kind::Database, database)?;
        }
        ObjectsAsked::DropRole { name } => {
            check_object(Kind::Role, name)?;
            if *name == spec.owner {
                return own("role", name);
            }
            if spec.roles.contains_key(name) {
                return in_spec("role", name);
            }
        }
        ObjectsAsked::DropDatabase { name, .. } => {
            check_object(Kind::Database, name)?;
            if *name == spec.database {
                return own("database", name);
            }
            if spec.databases.contains_key(name) {
                return in_spec("database", name);
            }
        }
        ObjectsAsked::DropExtension { name, database, .. } => {
            if spec.databases.get(database).is_some_and(|held| held.extensions.contains(name)) {
                return in_spec("extension", name);
            }
        }
        ObjectsAsked::ListRoles
        | ObjectsAsked::ListDatabases
        | ObjectsAsked::ListExtensions { .. }
        | ObjectsAsked::ListSessions
        | ObjectsAsked::AlterRole { .. }
        | ObjectsAsked::SetDatabaseOwner { .. }
        | ObjectsAsked::CheckPassword { .. }
        | ObjectsAsked::GivePassword { .. }
        | ObjectsAsked::Verifiers => {}
    }
    Ok(())
}

impl crate::member_state::instances::Instances {
    /// Runs a request about database objects on a member of this node. The error is a message for the operator.
    pub async fn objects(&self, member: MemberId, asked: &ObjectsAsked) -> Result<ObjectsAnswer, String> {
        let done = self.get(member)?.run_object_request(asked).await;
        done.map_err(|error| error.refusal().unwrap_or_else(|| crate::error_chain::chain(&error)))
    }
}
