//! A node for tests: a real record changed by real commands, invented observations, and peers that are routers in the
//! same process.

use crate::backend::{
    Accepted, Backend, FailoverChecked, ForkAsked, ForkOf, JoinAnswer, JoinRequest, NewChange, NewJoinToken,
    Observations, PasswordAsked, Peer, PlacementAsked, PlacementExplained, RaftSeen, Rejected, RollBackAsked,
    RuntimeConsent, SnapshotOf, SwitchoverAsked, SwitchoverChecked,
};
use crate::minor_upgrade::MinorUpgradeBody;
use async_trait::async_trait;
use bytes::Bytes;
use http_body_util::BodyExt;
use pgstead_types::objects::{
    DatabaseSeen, ExtensionSeen, Kind, ObjectsAnswer, ObjectsAsked, RoleSeen, check_form, check_object, check_objects,
};
use pgstead_types::record::{
    ActionCheck, ClusterChange, Command, Deleted, ForcedLoss, Forked, MemberAction, MemberRecord, Record,
    ScheduledSwitchover, TakesPlace,
};
use pgstead_types::settings::RestartWhen;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::storage::{SnapshotSeen, SnapshotWhy};
use pgstead_types::{
    AccessTokenId, ClusterId, DeploymentId, FindingCode, Lsn, MemberId, NodeId, OperationId, Position, Secret,
    SnapshotId, Timeline, TokenId, VolumeId, WallTime,
};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::watch;
use tower::ServiceExt;

mod access;
mod audit;
mod autoscale;
mod backups;
mod edges;
mod fleet;
mod followers;
mod handle;
mod history;
mod images;
mod imports;
mod links;
mod listener;
mod network;
mod placement;
mod queries;
mod sample;
mod sessions;
mod sso;
mod state;
mod updates;
mod usage;
mod webhooks;
mod workload;

pub use fleet::{Fleet, FleetState};
pub use listener::{Ca, acceptor, ca, serve};
use sample::new_cluster;
pub use sample::{APP, PASSWORD, TOKEN, member, node};
pub use sample::{observations, orphan, record, session};
pub use state::State;
pub use updates::CONSUMER_PASSWORD;

/// A role's password that was set by SQL and is not in the record.
pub const SET_BY_SQL: &str = "set-by-sql";

pub struct Fake {
    me: NodeId,
    record: Mutex<Arc<Record>>,
    revision: watch::Sender<u64>,
    pub state: Mutex<State>,
}

#[async_trait]
impl Backend for Fake {
    fn node(&self) -> NodeId {
        self.me
    }
    fn record(&self) -> Arc<Record> {
        self.record.lock().expect("no test panics while it holds the record").clone()
    }
    fn watch_revision(&self) -> watch::Receiver<u64> {
        self.revision.subscribe()
    }
    fn controller(&self) -> Option<NodeId> {
        self.state().controller
    }
    fn raft(&self) -> RaftSeen {
        self.state().raft.clone()
    }
    fn autoscale(&self) -> &dyn crate::autoscale::AutoscaleService {
        self
    }
    fn images(&self) -> &dyn crate::images::ImageService {
        self
    }
    fn webhooks(&self) -> &dyn crate::webhooks::WebhookService {
        self
    }
    fn handovers(&self) -> &dyn crate::followers::HandoverService {
        self
    }

    fn followers(&self) -> &dyn crate::followers::FollowerService {
        self
    }

    fn access(&self) -> &dyn crate::access::AccessService {
        self
    }
    fn links(&self) -> &dyn crate::links::LinkService {
        self
    }
    async fn observed(&self) -> Option<Observations> {
        self.state().observed.clone()
    }
    fn survey_reuse(&self, _: Duration) -> Duration {
        self.state().survey_reuse
    }
    fn imports(&self) -> &dyn crate::imports::ImportService {
        self
    }
    async fn begin_newest_format(&self) {
        self.state().tries_of_newest_format += 1;
    }
    async fn require_format(&self, form: u32, _: &str) -> Result<(), Rejected> {
        let begin = Command::begin_format(form, WallTime(0)).filter(|_| !self.record().has_format(form));
        Ok(begin.map_or(Ok(()), |begin| self.apply(&begin))?)
    }
    async fn record_command(&self, command: Command) -> Result<(), Rejected> {
        Ok(self.apply(&command)?)
    }
    async fn change_cluster(
        &self,
        cluster: ClusterId,
        revision: Option<u64>,
        change: NewChange,
    ) -> Result<Accepted, Rejected> {
        self.operation(cluster, revision, change)
    }
    async fn create_cluster(&self, spec: ClusterSpec) -> Result<Accepted, Rejected> {
        let id = ClusterId::from_u128(200 + self.record().clusters.len() as u128);
        let operation = OperationId::from_u128(1000 + self.record().operations.len() as u128);
        let cluster = Box::new(new_cluster(id, operation, spec, 300));
        self.apply(&Command::CreateCluster { at: WallTime(0), cluster })?;
        Ok(Accepted { operation, cluster: id })
    }
    async fn fork_begun(&self, id: ClusterId, _: &str) -> Option<Result<Accepted, Rejected>> {
        let record = self.record();
        let made = record.operations.values().find(|operation| operation.cluster == id)?;
        Some(Ok(Accepted { operation: made.id, cluster: id }))
    }
    async fn fork_cluster(&self, source: ClusterId, asked: ForkAsked) -> Result<Accepted, Rejected> {
        self.copies(asked.id.map(|id| id.to_string())).await?;
        let id = asked.id.unwrap_or(ClusterId::from_u128(200 + self.record().clusters.len() as u128));
        let operation = OperationId::from_u128(1000 + self.record().operations.len() as u128);
        let held = self.record().clusters[&source].clone();
        let spec = ClusterSpec { name: asked.name, members: asked.members, ..held.spec.clone() };
        let mut cluster = Box::new(new_cluster(id, operation, spec, 600));
        // The ports follow from the id, which may be random.
        if self.record().clusters.values().any(|other| other.ports == cluster.ports) {
            cluster.ports = self.record().free_ports(&cluster.spec)?;
        }
        let (member, snapshot) = match asked.of {
            ForkOf::Member(member) => (member, SnapshotId::from_u128(940)),
            ForkOf::Snapshot(_, snapshot) => (snapshot.member, snapshot.id),
        };
        let forked = Forked {
            cluster: source,
            name: held.spec.name,
            member,
            snapshot,
            taken: WallTime(1_700_000_000_000),
            first: cluster.members[0].id,
            keeps_passwords: asked.keeps_passwords,
            renumbered: asked.renumbered,
            seeds: BTreeMap::new(),
            begins_on: None,
            catch_up: None,
            verifiers: None,
        };
        self.apply(&Command::ForkCluster { at: WallTime(0), cluster, forked })?;
        Ok(Accepted { operation, cluster: id })
    }
    async fn roll_back(&self, cluster: ClusterId, asked: RollBackAsked) -> Result<Accepted, Rejected> {
        let held = self.record().clusters[&cluster].clone();
        let (snapshot, keep_as) = match asked {
            RollBackAsked::To { snapshot, keep_as, .. } => (snapshot, keep_as),
            RollBackAsked::Undo { .. } => {
                return Err(Rejected::Conflict {
                    why: format!("nothing is kept aside that {} has taken the place of", held.spec.name),
                });
            }
        };
        let id = ClusterId::from_u128(200 + self.record().clusters.len() as u128);
        let operation = |n| OperationId::from_u128(1000 + self.record().operations.len() as u128 + n);
        let spec = ClusterSpec { name: format!("{}-rollback", held.spec.name), ..held.spec.clone() };
        let mut new = Box::new(new_cluster(id, operation(0), spec, 600));
        new.secrets = held.secrets.clone();
        let forked = Forked {
            cluster,
            name: held.spec.name.clone(),
            member: snapshot.member,
            snapshot: snapshot.id,
            taken: snapshot.created,
            first: new.members[0].id,
            keeps_passwords: true,
            renumbered: false,
            seeds: BTreeMap::new(),
            begins_on: None,
            catch_up: None,
            verifiers: None,
        };
        let kept_as = keep_as.unwrap_or_else(|| format!("{}-kept", held.spec.name));
        let takes_place = TakesPlace { operation: operation(1), of: cluster, kept_as };
        let accepted = Accepted { operation: takes_place.operation, cluster };
        self.apply(&Command::RollBackCluster { at: WallTime(0), cluster: new, forked, takes_place })?;
        Ok(accepted)
    }
    async fn upgrade(
        &self,
        cluster: ClusterId,
        asked: pgstead_types::upgrades::UpgradeAsked,
        image: Option<String>,
    ) -> Result<Accepted, Rejected> {
        let operation = OperationId::from_u128(0x0700_0000 + u128::from(self.record().revision));
        let change = pgstead_types::upgrades::UpgradeChange::Request { of: cluster, asked, image };
        self.apply(&Command::Upgrade { at: WallTime(0), operation, change })?;
        Ok(Accepted { operation, cluster })
    }
    async fn cancel_upgrade(&self, operation: OperationId) -> Result<(), Rejected> {
        let change = pgstead_types::upgrades::UpgradeChange::Abandon {
            why: pgstead_types::record::CANCELLED.into(),
            obstacles: Vec::new(),
        };
        self.apply(&Command::Upgrade { at: WallTime(0), operation, change })?;
        Ok(())
    }
    async fn cancel_rollback(&self, cluster: ClusterId) -> Result<Accepted, Rejected> {
        let record = self.record();
        let none = || Rejected::Conflict { why: "no rollback is under way".into() };
        let (taker, operation) =
            record.pending_rollback_of(cluster).map(|(taker, place)| (taker.id, place.operation)).ok_or_else(none)?;
        let why = pgstead_types::record::CANCELLED.to_string();
        self.operation(taker, None, |_| ClusterChange::CancelPlace { operation, why })?;
        Ok(Accepted { operation, cluster })
    }
    async fn delete_cluster(
        &self,
        cluster: ClusterId,
        keep: Option<Duration>,
        revision: Option<u64>,
    ) -> Result<Accepted, Rejected> {
        self.operation(cluster, revision, |operation| match keep {
            Some(keep) => {
                let deleted = Deleted::new(OperationId::from_u128(2), WallTime(1_700_000_000_000), keep);
                ClusterChange::DeleteForNow { operation, deleted }
            }
            None => ClusterChange::RequestDelete { operation },
        })
    }
    async fn upgrade_minor(&self, cluster: ClusterId, _: MinorUpgradeBody) -> Result<Accepted, Rejected> {
        let pin = |operation| pgstead_types::record::minor_version::MinorChange::Pin { operation, version: None };
        self.operation(cluster, None, |operation| ClusterChange::MinorVersion { minor: pin(operation) })
    }
    async fn sleep_cluster(&self, cluster: ClusterId) -> Result<(), Rejected> {
        self.operation(cluster, None, |_| ClusterChange::Sleep { step: pgstead_types::sleep::SleepStep::Close })
            .map(drop)
    }
    async fn wake_cluster(&self, cluster: ClusterId) -> Result<(), Rejected> {
        if self.record().clusters.get(&cluster).is_some_and(|held| held.sleeps()) {
            let step = pgstead_types::sleep::SleepStep::Wake {
                at: pgstead_types::WallTime(0),
                why: "a request needs it".into(),
            };
            self.operation(cluster, None, |_| ClusterChange::Sleep { step })?;
        }
        Ok(())
    }
    async fn update_cluster(
        &self,
        cluster: ClusterId,
        spec: ClusterSpec,
        restart: Option<RestartWhen>,
        revision: Option<u64>,
        consent: RuntimeConsent,
    ) -> Result<Accepted, Rejected> {
        let meanwhile = self.state().meanwhile.take();
        if let Some(change) = meanwhile {
            self.operation(cluster, None, |_| change)?;
        }
        self.check_plan(Some(cluster), &spec, consent).await?;
        let held = self.record().clusters[&cluster].clone();
        self.operation(cluster, revision, |operation| updates::entry(operation, &held, spec, restart))
    }
    async fn check_update(
        &self,
        cluster: ClusterId,
        spec: &ClusterSpec,
        consent: RuntimeConsent,
    ) -> Result<BTreeSet<String>, Rejected> {
        let at_start = self.check_plan(Some(cluster), spec, consent).await?;
        let record = self.record();
        let held = &record.clusters[&cluster];
        record.try_change(held, &updates::entry(OperationId::from_u128(999), held, spec.clone(), None))?;
        Ok(at_start)
    }
    /// The fake knows two settings, and refuses values that are not numbers. Each image has its own C library, and a cluster with
    /// `logical_replication` has a subscription.
    async fn check_plan(
        &self,
        cluster: Option<ClusterId>,
        spec: &ClusterSpec,
        consent: RuntimeConsent,
    ) -> Result<BTreeSet<String>, Rejected> {
        let (record, cluster) = (self.record(), cluster.unwrap_or(APP));
        if let Some(held) = record.clusters.get(&cluster).filter(|held| held.spec.environment() != spec.environment()) {
            let refuse = |flag| Err(Rejected::Conflict { why: format!("the change needs {flag}") });
            if held.spec.image != spec.image && !consent.collation_change {
                return refuse("--allow-collation-change");
            }
            if spec.logical_replication && !held.spec.is_isolated() && !consent.cut_connections {
                return refuse("--allow-cut-connections");
            }
            return Ok([pgstead_types::settings::ENVIRONMENT.to_string()].into());
        }
        match spec.setting("max_connections") {
            Some(value) if value.parse::<u32>().is_err() => Err(Rejected::Invalid {
                why: format!(
                    "Postgres 15 refuses the settings: invalid value for parameter \"max_connections\": \"{value}\""
                ),
            }),
            Some(_) => Ok(["max_connections".to_string()].into()),
            None => Ok(BTreeSet::new()),
        }
    }
    /// The fake has the cluster's owner, and the objects that were created through it.
    async fn objects(&self, cluster: ClusterId, asked: ObjectsAsked) -> Result<ObjectsAnswer, Rejected> {
        let spec = self.record().clusters[&cluster].spec.clone();
        let made = &mut self.state().made;
        let mut change = |kind: Kind, name: String, there: bool| {
            let changed = if there { made.insert((kind.as_str(), name)) } else { made.remove(&(kind.as_str(), name)) };
            Ok(ObjectsAnswer::Done { changed })
        };
        match asked {
            ObjectsAsked::CreateRole { name, role, .. } => {
                check_objects(&[(name.clone(), role)].into(), &BTreeMap::new())?;
                change(Kind::Role, name, true)
            }
            ObjectsAsked::CreateDatabase { name, database } => {
                check_objects(&BTreeMap::new(), &[(name.clone(), database)].into())?;
                change(Kind::Database, name, true)
            }
            ObjectsAsked::CreateExtension { name, database } => {
                check_object(Kind::Extension, &name)?;
                check_form(Kind::Database, &database)?;
                change(Kind::Extension, name, true)
            }
            ObjectsAsked::UpdateExtension { .. } => Ok(ObjectsAnswer::Done { changed: false }),
            ObjectsAsked::DropRole { name } => change(Kind::Role, name, false),
            ObjectsAsked::DropDatabase { name, .. } => change(Kind::Database, name, false),
            ObjectsAsked::DropExtension { name, .. } => change(Kind::Extension, name, false),
            ObjectsAsked::ListRoles => {
                let made = made.iter().filter(|(kind, _)| *kind == Kind::Role.as_str()).map(|(_, name)| name.clone());
                let role = |name| RoleSeen { name, login: true, has_password: true, ..RoleSeen::default() };
                Ok(ObjectsAnswer::Roles(std::iter::once(spec.owner).chain(made).map(role).collect()))
            }
            ObjectsAsked::ListSessions => {
                let session = pgstead_types::spec::clients::SessionSeen {
                    pid: 4711,
                    role: spec.owner,
                    database: spec.database,
                    application: "psql".into(),
                    address: [10, 1, 2, 3].into(),
                    gateway: Some([10, 0, 0, 1].into()),
                };
                let listed = [(format!("{}-1", spec.name), vec![session])].into();
                Ok(ObjectsAnswer::ClusterSessions(pgstead_types::spec::clients::ClusterSessions {
                    listed,
                    unknown: BTreeMap::new(),
                }))
            }
            ObjectsAsked::ListDatabases => Ok(ObjectsAnswer::Databases(vec![DatabaseSeen {
                name: spec.database,
                owner: spec.owner,
                bytes: 7 << 20,
                locale: "C.UTF-8".into(),
                sessions: 2,
                locale_provider: Some("libc".into()),
                encoding: Some("UTF8".into()),
            }])),
            ObjectsAsked::ListExtensions { .. } => Ok(ObjectsAnswer::Extensions(vec![ExtensionSeen {
                database: spec.database,
                name: "plpgsql".into(),
                version: "1.0".into(),
                newer: None,
            }])),
            ObjectsAsked::AlterRole { .. }
            | ObjectsAsked::SetDatabaseOwner { .. }
            | ObjectsAsked::CheckPassword { .. }
            | ObjectsAsked::GivePassword { .. }
            | ObjectsAsked::Verifiers => Err(Rejected::Invalid { why: "nobody asks that of it".into() }),
        }
    }
    /// The fake knows one password that was set by SQL.
    async fn change_password(&self, cluster: ClusterId, role: String, asked: PasswordAsked) -> Result<bool, Rejected> {
        let password = match asked {
            PasswordAsked::Rotate => Secret::new("a-new-one"),
            PasswordAsked::Set(password) => password,
            PasswordAsked::TakeOver(password) if password.expose() == SET_BY_SQL => password,
            PasswordAsked::TakeOver(_) => {
                return Err(Rejected::Conflict { why: format!("role {role} has another password than this one") });
            }
        };
        let password = Some(password);
        self.operation(cluster, None, |_| ClusterChange::ChangePassword { role, password, has_it: false })?;
        Ok(true)
    }
    async fn skip_patience(&self, accepted: &Accepted) -> Result<(), Rejected> {
        self.state().without_patience = Some(accepted.operation);
        Ok(())
    }
    async fn check_by_hand(&self, _: ClusterId, _: MemberId, _: MemberAction) -> Result<ActionCheck, Rejected> {
        Ok(ActionCheck {
            refused: self.state().in_the_way.first().map(|found| found.message.clone()),
            warnings: Vec::new(),
        })
    }
    fn check_maintenance(&self, _: NodeId) -> Result<Vec<String>, Rejected> {
        Ok(self.state().in_the_way.iter().map(|found| found.message.clone()).collect())
    }
    fn obstacle_to_restart(&self, _: ClusterId) -> Option<String> {
        self.state()
            .in_the_way
            .iter()
            .find(|found| found.code == FindingCode::RestartWaits)
            .map(|found| found.message.clone())
    }
    async fn switchover(
        &self,
        cluster: ClusterId,
        asked: SwitchoverAsked,
        revision: Option<u64>,
    ) -> Result<Accepted, Rejected> {
        if let Some((not_before, not_after)) = asked.when {
            return self.operation(cluster, revision, |operation| ClusterChange::ScheduleSwitchover {
                scheduled: ScheduledSwitchover { operation, to: asked.to, not_before, not_after },
            });
        }
        let to = asked.to.or(self.first_standby(cluster)).unwrap_or(member(2));
        let record = self.record();
        self.operation(cluster, revision, |operation| record.clusters[&cluster].chosen_switchover(operation, to))
    }
    async fn check_switchover(&self, cluster: ClusterId, to: Option<MemberId>) -> Result<SwitchoverChecked, Rejected> {
        let from = self.record().clusters[&cluster].leadership.leader();
        let findings = self.state().in_the_way.clone();
        Ok(SwitchoverChecked {
            from,
            to: to.or(self.first_standby(cluster)),
            lag: Some(pgstead_types::Bytes(0)),
            findings,
        })
    }
    async fn check_failover(&self, cluster: ClusterId, to: MemberId) -> Result<FailoverChecked, Rejected> {
        let at = |lsn| Some(Position { timeline: Timeline(2), lsn: Lsn(lsn) });
        let (end, best) = (at(0x0200_0000), at(0x01ff_f000));
        let missing: BTreeSet<MemberId> = [member(1), member(3)].into();
        let members = [(member(1), false, end), (member(2), true, best), (member(3), false, None)];
        let bytes = Some(pgstead_types::Bytes(0x1000));
        Ok(FailoverChecked {
            epoch: self.record().clusters[&cluster].epoch.next(),
            loss: ForcedLoss { missing, known_end: end, best, bytes },
            members: members.into_iter().filter(|(id, ..)| *id != to || to == member(2)).collect(),
            refused: self.state().in_the_way.clone(),
        })
    }
    async fn force_failover(
        &self,
        cluster: ClusterId,
        to: MemberId,
        by: String,
        revision: Option<u64>,
    ) -> Result<Accepted, Rejected> {
        let FailoverChecked { epoch, loss, .. } = self.check_failover(cluster, to).await?;
        let at = WallTime(0);
        self.operation(cluster, revision, |operation| ClusterChange::ForceEpoch { at, epoch, operation, to, by, loss })
    }
    async fn create_join_token(&self, ttl: Duration, _: AccessTokenId) -> Result<NewJoinToken, Rejected> {
        Ok(NewJoinToken { id: TokenId::from_u128(1), token: Secret::new("join-me"), expires_at: WallTime(0).plus(ttl) })
    }
    async fn join(&self, request: JoinRequest) -> Result<JoinAnswer, Rejected> {
        if request.token.expose() != "join-me" {
            return Err(Rejected::BadToken { why: "unknown".into() });
        }
        Ok(JoinAnswer {
            node: node(9),
            deployment: DeploymentId::from_u128(1),
            ca_pem: "ca".into(),
            cert_pem: "cert".into(),
            peers: vec![Peer { node: node(1), host: "n1.example".into(), port: 7480 }],
            recovery: None,
            keys: Default::default(),
            endorsements: Vec::new(),
            unconfirmed_nodes: Vec::new(),
        })
    }
    async fn remove_node(&self, node: NodeId) -> Result<(), Rejected> {
        Ok(self.apply(&Command::RemoveNode { at: WallTime(0), node })?)
    }
    async fn move_member(
        &self,
        cluster: ClusterId,
        member: MemberId,
        to: Option<NodeId>,
    ) -> Result<Accepted, Rejected> {
        let held = self.record().clusters[&cluster].clone();
        let added = MemberRecord {
            id: MemberId::from_u128(700),
            name: format!("{}-{}", held.spec.name, held.members.len() + 1),
            node: to.unwrap_or(node(held.members.len() as u128 + 1)),
            volume: VolumeId::from_u128(700),
            incarnation: 1,
            restarts: 0,
            standing: Default::default(),
        };
        self.operation(cluster, None, |operation| ClusterChange::MoveMember { operation, member, added })
    }
    async fn cancel_move(&self, cluster: ClusterId, member: Option<MemberId>) -> Result<Accepted, Rejected> {
        let moving = self.record().clusters[&cluster].moving;
        let moving = moving.filter(|moving| member.is_none_or(|member| member == moving.member));
        let operation = moving.ok_or(Rejected::Conflict { why: "no member is being moved".into() })?.operation;
        let why = pgstead_types::record::CANCELLED.to_string();
        self.operation(cluster, None, |_| ClusterChange::CancelMove { operation, why })?;
        Ok(Accepted { operation, cluster })
    }
    fn usage_of_node(&self, node: NodeId) -> Option<Arc<pgstead_types::resources::NodeUsage>> {
        Some(Arc::new(usage::invent(&Backend::record(self), node)))
    }
    async fn explain_placement(&self, asked: PlacementAsked) -> Result<PlacementExplained, Rejected> {
        Ok(placement::explain(&self.record(), &asked))
    }
    async fn plan_rebalance(&self) -> Result<pgstead_types::rebalance::RebalancePlan, Rejected> {
        Ok(Default::default())
    }
    async fn remove_volume(&self, node: NodeId, volume: VolumeId) -> Result<(), Rejected> {
        let mut state = self.state();
        let held = state.observed.as_mut().and_then(|observed| observed.storage.get_mut(&node));
        let orphans = &mut held.ok_or(Rejected::NotFound { what: "node", id: node.to_string() })?.orphans;
        let before = orphans.len();
        orphans.retain(|orphan| orphan.id != volume);
        let gone = orphans.len() < before;
        gone.then_some(()).ok_or(Rejected::NotFound { what: "orphaned volume", id: volume.to_string() })
    }
    async fn take_snapshot(
        &self,
        cluster: ClusterId,
        of: SnapshotOf,
        id: Option<SnapshotId>,
        keep: Option<Duration>,
    ) -> Result<SnapshotSeen, Rejected> {
        self.copies(id.map(|id| id.to_string())).await?;
        let (SnapshotOf::Member(member) | SnapshotOf::Orphan { member, .. }) = of;
        let held = self.record().clusters[&cluster].members[&member].clone();
        let mut state = self.state();
        let storage = state.observed.as_mut().and_then(|observed| observed.storage.get_mut(&held.node));
        let why = "the pool default of driver dir takes no snapshots".to_string();
        let snapshots = &mut storage.ok_or(Rejected::Conflict { why })?.snapshots;
        let seen = SnapshotSeen {
            id: id.unwrap_or(SnapshotId::from_u128(950 + snapshots.len() as u128)),
            volume: held.volume,
            cluster,
            member,
            why: SnapshotWhy::Asked,
            created: WallTime(1_700_000_000_000),
            expires: keep.map(|keep| WallTime(1_700_000_000_000).plus(keep)),
            size: pgstead_types::Bytes(20 << 30),
        };
        snapshots.push(seen.clone());
        Ok(seen)
    }
    async fn remove_snapshot(&self, node: NodeId, snapshot: SnapshotId) -> Result<(), Rejected> {
        let mut state = self.state();
        let storage = state.observed.as_mut().and_then(|observed| observed.storage.get_mut(&node));
        storage
            .ok_or(Rejected::NotFound { what: "node", id: node.to_string() })?
            .snapshots
            .retain(|held| held.id != snapshot);
        Ok(())
    }
    async fn forward(&self, to: NodeId, request: http::Request<Bytes>) -> Result<http::Response<Bytes>, Rejected> {
        let peer = {
            let mut state = self.state();
            state.forwarded.push(format!("{} {}", request.method(), request.uri().path()));
            state.peers.get(&to).cloned()
        };
        let peer = peer.ok_or(Rejected::Unreachable { node: to, why: "connection refused".into() })?;
        let answer = peer.oneshot(request.map(axum::body::Body::from)).await.expect("routers do not fail");
        let (parts, body) = answer.into_parts();
        let body = body.collect().await.map_err(|error| Rejected::Unknown { why: error.to_string() })?.to_bytes();
        Ok(http::Response::from_parts(parts, body))
    }
    fn audit(&self) -> &dyn crate::audit::AuditService {
        self
    }
    fn certificates(&self) -> Result<&dyn crate::certificates::CertificateService, Rejected> {
        Err(Rejected::Conflict { why: "this node signs no certificates".into() })
    }
    fn sessions(&self) -> &dyn crate::sessions::SessionService {
        self
    }
    fn queries(&self) -> &dyn crate::queries::QueryService {
        self
    }
    fn history(&self) -> &dyn crate::history::HistoryService {
        self
    }
    fn network(&self) -> &dyn crate::network::NetworkService {
        self
    }
    fn lock_outs(&self) -> Result<&dyn crate::lock_outs::LockOutService, Rejected> {
        Err(Rejected::Conflict { why: "this node has no keys, and so locks no node out".into() })
    }
    fn backups(&self) -> Result<&dyn crate::backups::BackupService, Rejected> {
        if self.state().archives.is_empty() {
            return Err(Rejected::Conflict { why: "this node has no disks, and so no backups".into() });
        }
        Ok(self)
    }

    async fn metrics(&self) -> String {
        let panic = self.state().panic.clone();
        if let Some(text) = panic {
            panic!("{text}");
        }
        "pgstead_up 1\n".to_string()
    }
    fn ready(&self) -> Result<(), String> {
        self.state().not_ready.clone().map_or(Ok(()), Err)
    }
}
