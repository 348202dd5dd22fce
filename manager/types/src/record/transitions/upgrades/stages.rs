//! Records the stages of an upgrade before and after the swap of the two clusters.

use crate::codes::EventKind;
use crate::ids::{ClusterId, MemberId};
use crate::position::Bytes;
use crate::record::refusal::{Refusal, conflict};
use crate::record::transitions::create::Origin;
use crate::record::transitions::outcome::Outcome;
use crate::record::transitions::quotas::Admission;
use crate::record::{ClusterChange, EpochReason, Forked, NewCluster, Record, Source, StandbyStep, Successor};
use crate::routes::sessions::LeaderPhase;
use crate::time::WallTime;
use crate::upgrades::{
    CarriedSlot, Conversion, Converted, Obstacle, Rehearsed, Survey, Upgrade, UpgradeKind, UpgradeStage,
    calc_elapsed_ms, seconds,
};
use std::collections::BTreeMap;

type Next = Result<UpgradeStage, Refusal>;

impl Record {
    pub(super) fn add_upgrade_copy(
        &mut self,
        at: WallTime,
        upgrade: &mut Upgrade,
        new: &NewCluster,
        forked: &Forked,
    ) -> Next {
        if upgrade.stage != UpgradeStage::Forking || forked.cluster != upgrade.of || upgrade.awaits_operator {
            return Err(conflict("the upgrade needs no such copy now"));
        }
        let stage = if upgrade.is_rehearsing() {
            let is_kept = upgrade.asked.kind == UpgradeKind::Rehearsal;
            let admission = if is_kept { Admission::Addition } else { Admission::Replacement };
            self.add_cluster(at, new, Some(Origin::Fork(forked)), admission)?;
            self.extend_scopes(upgrade.of, new.id);
            UpgradeStage::Preparing
        } else {
            let mut nodes = new.members.iter().filter_map(|member| self.nodes.get(&member.node));
            if let Some(node) =
                nodes.find(|node| upgrade.image.is_none() && !node.postgres_majors.contains(&upgrade.from_major))
            {
                return Err(conflict(format!(
                    "Postgres {} is missing on {}; install it there, or cordon that host",
                    upgrade.from_major, node.name
                )));
            }
            let place = self.place_of_old(upgrade, new.operation)?;
            self.add_replacement(at, new, Origin::Fork(forked), &place)?;
            let source = Source::Cluster(upgrade.of);
            if let Some(copy) = self.clusters.get_mut(&new.id) {
                copy.begin_as_standby(source);
            }
            UpgradeStage::Following
        };
        upgrade.copy = Some(new.id);
        upgrade.seeded = forked.seeds.keys().copied().collect();
        self.copy_mut(upgrade)?.conversion = Some(Box::new(Conversion {
            of: upgrade.of,
            from_major: upgrade.from_major,
            to_major: upgrade.asked.to_major,
            images: new.spec.image.clone().zip(upgrade.image.clone()),
            is_rehearsal: upgrade.is_rehearsing(),
            is_online: upgrade.is_online(),
            reindex: upgrade.asked.reindex,
            stage,
            head: forked.first,
            seal: None,
            slots: Vec::new(),
            converted: None,
            awaits_way_back: false,
        }));
        Ok(stage)
    }

    pub(super) fn conversion_mut(&mut self, upgrade: &Upgrade) -> Result<&mut Conversion, Refusal> {
        self.copy_mut(upgrade)?.conversion.as_deref_mut().ok_or_else(|| conflict("the copy is not being upgraded"))
    }

    pub(super) fn prepare_upgrade(&mut self, upgrade: &Upgrade, head: MemberId) -> Next {
        self.conversion_mut(upgrade)?.head = head;
        Ok(UpgradeStage::Preparing)
    }

    pub(super) fn seal_for_upgrade(&mut self, at: WallTime, upgrade: &mut Upgrade, survey: &Survey) -> Next {
        upgrade.survey = Some(survey.clone());
        if upgrade.is_rehearsing() {
            upgrade.paused_at = Some(at);
            return Ok(UpgradeStage::Sealed);
        }
        if upgrade.is_online() {
            return self.publish_old(at, upgrade);
        }
        let successor = Successor::Cluster(self.copy_mut(upgrade)?.id);
        self.step_old(at, upgrade, StandbyStep::BeginSeal { operation: upgrade.operation, successor })?;
        Ok(UpgradeStage::Sealing)
    }

    pub(super) fn step_old(&mut self, at: WallTime, upgrade: &Upgrade, step: StandbyStep) -> Result<(), Refusal> {
        let revision = self.old_mut(upgrade)?.revision;
        self.change_cluster(at, upgrade.of, revision, &ClusterChange::Standby { step })
    }

    /// Starts the clock of the pause when the gateways begin to hold the old cluster's transactions.
    pub(in crate::record) fn note_upgrade_pause(&mut self, at: WallTime, changed: ClusterId) {
        let Some(old) = self.clusters.get(&changed).filter(|old| old.is_sealing()) else { return };
        let Some(upgrade) = old.seal.as_ref().and_then(|seal| self.upgrades.get_mut(&seal.operation)) else { return };
        let phase = old.planned_change().and_then(|change| change.leader);
        let is_paused = matches!(phase, Some(LeaderPhase::Parking | LeaderPhase::Draining));
        upgrade.paused_at = is_paused.then(|| upgrade.paused_at.unwrap_or(at));
    }

    pub(super) fn order_conversion(&mut self, at: WallTime, upgrade: &mut Upgrade, slots: &[CarriedSlot]) -> Next {
        let seal = self.standing_seal(upgrade).ok_or_else(|| conflict("the old cluster is not sealed"))?;
        let conversion = self.conversion_mut(upgrade)?;
        (conversion.seal, conversion.slots) = (Some(seal), slots.to_vec());
        upgrade.paused_at.get_or_insert(at);
        Ok(UpgradeStage::Sealed)
    }

    /// Makes the copy a cluster of the new version. `pg_upgrade` has begun a new history of WAL, so the old one is forgotten.
    pub(super) fn note_converted(&mut self, upgrade: &Upgrade, converted: &Converted) -> Next {
        let conversion = self.conversion_mut(upgrade)?;
        conversion.converted = Some(converted.clone());
        let head = conversion.head;
        let copy = self.copy_mut(upgrade)?;
        copy.postgres_major = upgrade.asked.to_major;
        copy.spec.postgres = copy.spec.postgres.map(|_| upgrade.asked.to_major);
        copy.spec.image.clone_from(&upgrade.image);
        copy.system_identifier = Some(converted.system_identifier.clone());
        copy.last_timeline = converted.start.timeline;
        copy.history.clear();
        copy.configs.clear();
        copy.upstreams.clear();
        copy.following = None;
        // Only a rehearsal is isolated like a fork. The upgraded cluster keeps its passwords and its subscriptions.
        copy.forked.take_if(|_| !upgrade.is_rehearsing());
        copy.open_election(copy.epoch.next(), EpochReason::Created, Some(head), &mut Outcome::default());
        Ok(UpgradeStage::Converted)
    }

    pub(super) fn note_upgrade_open(&mut self, at: WallTime, upgrade: &mut Upgrade) -> UpgradeStage {
        let pause_ms = calc_elapsed_ms(upgrade.paused_at.unwrap_or(at), at);
        upgrade.pause_ms = Some(pause_ms);
        if !upgrade.is_rehearsing() {
            let message = format!("Postgres {} serves; writes paused {}", upgrade.asked.to_major, seconds(pause_ms));
            self.note(at, EventKind::UpgradeDone, message, upgrade.copy, None);
        }
        if upgrade.asked.kind == UpgradeKind::Undo { UpgradeStage::Ended } else { UpgradeStage::Analyzing }
    }

    pub(super) fn finish_upgrade(
        &mut self,
        at: WallTime,
        upgrade: &mut Upgrade,
        sent: &BTreeMap<MemberId, Bytes>,
        obstacles: &[Obstacle],
    ) -> Next {
        if !upgrade.is_rehearsing() {
            (upgrade.sent, upgrade.obstacles) = (sent.clone(), obstacles.to_vec());
            return Ok(UpgradeStage::Ended);
        }
        if !obstacles.is_empty() {
            return self.abandon_upgrade(at, upgrade, "ANALYZE fails after the rehearsal", obstacles);
        }
        let (asked, pause_ms) = (upgrade.asked, upgrade.pause_ms.take().unwrap_or_default());
        if asked.kind == UpgradeKind::Upgrade && !asked.online && pause_ms > asked.max_pause_ms {
            let (expected, allowed) = (seconds(pause_ms), seconds(asked.max_pause_ms));
            let problem = format!("the expected pause is {expected}, and {allowed} are allowed");
            let obstacle = Obstacle { problem, remedy: "allow more with --max-pause, or use --online".to_string() };
            return self.abandon_upgrade(at, upgrade, "the pause would be too long", &[obstacle]);
        }
        upgrade.paused_at = None;
        upgrade.rehearsed = Some(Rehearsed { pause_ms, analyze_ms: calc_elapsed_ms(upgrade.stage_began_at, at) });
        let message =
            format!("a fork was upgraded to Postgres {}; expected pause {}", asked.to_major, seconds(pause_ms));
        self.note(at, EventKind::UpgradeRehearsed, message, Some(upgrade.of), None);
        if asked.kind == UpgradeKind::Rehearsal {
            return Ok(UpgradeStage::Ended);
        }
        self.delete_upgrade_copy(at, upgrade)?;
        Ok(UpgradeStage::Forking)
    }
}
