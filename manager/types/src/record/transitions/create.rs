//! Records a new cluster: an empty one, a fork, or one that is restored from a backup.

use super::quotas::Admission;
use crate::codes::EventKind;
use crate::ids::{MemberId, NodeId, SnapshotId};
use crate::position::{Epoch, Position, Timeline};
use crate::record::command::NewCluster;
use crate::record::refusal::{Refusal, conflict, not_found};
use crate::record::state::cluster::{ClusterRecord, Forked, Lifecycle};
use crate::record::state::leadership::{EpochConfig, Leadership};
use crate::record::{OperationKind, REGIONS, RIGHTS, Record, Restored, SESSIONS, SyncSet};
use crate::time::WallTime;
use std::collections::BTreeSet;

/// The source of a new cluster's data.
#[derive(Clone, Copy)]
pub(crate) enum Origin<'a> {
    Fork(&'a Forked),
    Backup(&'a Restored),
}

impl Record {
    pub(crate) fn create_cluster(
        &mut self,
        at: WallTime,
        new: &NewCluster,
        origin: Option<Origin<'_>>,
    ) -> Result<(), Refusal> {
        let is_drill = matches!(origin, Some(Origin::Backup(restored)) if restored.drill);
        self.add_cluster(at, new, origin, if is_drill { Admission::Drill } else { Admission::Addition })
    }

    pub(super) fn add_cluster(
        &mut self,
        at: WallTime,
        new: &NewCluster,
        origin: Option<Origin<'_>>,
        admission: Admission,
    ) -> Result<(), Refusal> {
        self.check_repositories(&new.spec)?;
        if self.clusters.contains_key(&new.id) || self.has_name(&new.spec.name) {
            return Err(Refusal::Exists { what: "cluster".into(), name: new.spec.name.clone() });
        }
        new.spec.check().map_err(|error| conflict(error.to_string()))?;
        self.admit_to_project(&new.spec, admission)?;
        let nodes: BTreeSet<NodeId> = new.members.iter().map(|member| member.node).collect();
        if nodes.len() != new.members.len() || new.members.len() != usize::from(new.spec.members) {
            return Err(conflict("every member needs a node of its own"));
        }
        if let Some(unknown) = nodes.iter().find(|node| !self.nodes.contains_key(node)) {
            return Err(not_found("node", unknown));
        }
        nodes.iter().try_for_each(|node| self.check_not_locked_out(*node))?;
        self.check_members_in(&new.spec, &new.members)?;
        let ports = self.grant_ports(new)?;
        let Some(first) = new.members.first() else { return Err(conflict("a cluster needs a member")) };
        let asynchronous = new.spec.is_asynchronous();
        let counted = new.members.iter().skip(1).filter(|_| !asynchronous);
        let standbys = counted.map(crate::record::MemberRecord::current).collect();
        let epoch = Epoch(1);
        // `initdb` creates timeline 1, so the first promotion creates timeline 2. A fork starts above every timeline assigned to its source
        // so far, and so above every timeline in its data.
        let (timeline, forked, restored) = match origin {
            Some(Origin::Fork(forked)) => {
                (self.check_forked(new, forked, first)?.last_timeline.next(), Some(forked), None)
            }
            Some(Origin::Backup(restored)) => {
                self.repository(&restored.repository)?;
                // A restored cluster skips a timeline number, because Postgres uses one up when it ends archive recovery.
                (restored.last_timeline.next().next(), None, Some(restored.clone()))
            }
            None => (Timeline(2), None, None),
        };
        let fetched = forked.and_then(|forked| forked.catch_up.as_ref());
        let timeline = fetched.map_or(timeline, |fetched| timeline.max(fetched.last_timeline.next()));
        let config = EpochConfig {
            epoch,
            leader: first.current(),
            timeline,
            start: Position::default(),
            sync_set: SyncSet { members: standbys, needed: new.spec.needed() },
            asynchronous,
            possible_loss: None,
            degraded: false,
            target: None,
        };
        let mut record = ClusterRecord {
            id: new.id,
            spec: new.spec.clone(),
            revision: 1,
            created_at: at,
            lifecycle: Lifecycle::Active,
            ports,
            postgres_major: new.postgres_major,
            user: None,
            secrets: new.secrets.clone(),
            system_identifier: None,
            members: new.members.iter().map(|member| (member.id, member.clone())).collect(),
            departed: Default::default(),
            epoch,
            leadership: Leadership::Chosen { leader: first.id },
            configs: vec![config],
            history: Vec::new(),
            last_timeline: timeline,
            switchover: None,
            restart: None,
            creating: Some(new.operation),
            planned: crate::record::Planned::default(),
            forced: Vec::new(),
            losses: Vec::new(),
            recovered: None,
            updating: None,
            moving: None,
            also_moving: Vec::new(),
            extras: Default::default(),
            fetch: None,
            upstreams: Default::default(),
            forked: forked.cloned().map(|forked| {
                let begins_on = (!forked.seeds.is_empty()).then_some(timeline);
                Forked { begins_on, ..forked }
            }),
            restored,
            returned: Default::default(),
            takes_place: None,
            aside: None,
            conversion: None,
            followers: Default::default(),
            unproven: None,
            scaled: Default::default(),
            following: None,
            seal: None,
            sleep: Default::default(),
            guests: Default::default(),
            differing: Default::default(),
            overrides: Default::default(),
            sessions: None,
        };
        self.check_vm_fork(&record)?;
        self.resolve_host_rules(&mut record);
        // A copy keeps the rules of its source, even those for nodes that are gone.
        if origin.is_none() {
            self.check_host_rules(None, &record)?;
        }
        self.admit_runtime(&mut record)?;
        if self.has_format(SESSIONS) {
            record.keep_sessions();
        }
        if let Some(sessions) = record.sessions.as_mut().filter(|_| self.has_format(REGIONS)) {
            // A copy reads like its source, because it may take the source's place.
            let source = origin.map(|origin| match origin {
                Origin::Fork(forked) => forked.cluster,
                Origin::Backup(restored) => restored.cluster,
            });
            let source = source.and_then(|source| self.clusters.get(&source)?.sessions.as_ref());
            sessions.reads_nearest = source.is_none_or(|source| source.reads_nearest);
        }
        let neighbours = self.neighbours(&record);
        record.configs[0].sync_set.members.retain(|incarnation| !neighbours.contains(&incarnation.member));
        let message = match origin {
            Some(Origin::Backup(from)) => {
                format!("cluster {} restored from {} as it was at {}", new.spec.name, from.name, from.moment)
            }
            Some(Origin::Fork(forked)) => {
                format!("cluster {} forked from {} as it was at {}", new.spec.name, forked.name, forked.taken)
            }
            None => format!("cluster {} created with {} members", new.spec.name, new.members.len()),
        };
        self.start_operation(at, new.operation, OperationKind::CreateCluster, new.id, &new.spec.name);
        self.inherit_minor_version(&mut record);
        record.planned.paused_with_deployment = self.pause.is_some();
        self.clusters.insert(new.id, record);
        self.enter_project(new.id);
        if let Some(origin) = origin {
            self.inherit_exposure(new.id, origin);
        }
        self.note(at, EventKind::ClusterCreated, message, Some(new.id), None);
        Ok(())
    }

    /// The forks that are still being created from this snapshot. The snapshot and its volume must be kept for them.
    pub fn forks_of(&self, snapshot: SnapshotId) -> impl Iterator<Item = &ClusterRecord> {
        let of_it = move |fork: &&ClusterRecord| fork.forked.as_ref().is_some_and(|forked| forked.snapshot == snapshot);
        self.clusters.values().filter(|fork| fork.is_being_forked()).filter(of_it)
    }

    /// Validates a fork against its source, and returns the source cluster.
    fn check_forked(
        &self,
        new: &NewCluster,
        forked: &Forked,
        first: &crate::record::MemberRecord,
    ) -> Result<&ClusterRecord, Refusal> {
        let source = self.clusters.get(&forked.cluster).ok_or_else(|| not_found("cluster", forked.cluster))?;
        if !(self.has_format(RIGHTS) && source.is_kept_by_upgrade()) {
            source.check_active()?;
        }
        if forked.first != first.id {
            return Err(conflict("the data of a fork comes with its first member"));
        }
        let is_further = |seeded: &MemberId| new.members.iter().skip(1).any(|member| member.id == *seeded);
        if !forked.seeds.keys().all(is_further) {
            return Err(conflict("only the additional members of a fork can have seeds"));
        }
        if new.postgres_major != source.postgres_major {
            return Err(conflict(format!(
                "a fork must use the Postgres version of its source, which is {}",
                source.postgres_major
            )));
        }
        if (&new.spec.database, &new.spec.owner) != (&source.spec.database, &source.spec.owner) {
            return Err(conflict("a fork must keep the database and the owner of its source"));
        }
        Ok(source)
    }
}
