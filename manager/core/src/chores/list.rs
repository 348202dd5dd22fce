//! The list of all chores: when each has work, what it does during a pause, and which file decides for it.

use super::round::Decider;
use super::{autoscaling, certificate_stages, drains, drills, extra_standbys, home_regions, maintenance};
use super::{
    minor_upgrades, notices, patience, pauses, promotions, rebalancing, record_format, rollbacks, upgrade_forks,
};
use crate::situations::certificate_stage::has_stages_left;
use pgstead_types::record::{Chore, FLEET, FORM, Record, SITES};
use pgstead_types::{ClusterId, OperationId};

/// The id of the link, cluster or operation that a chore runs for. It is 0 if the chore runs once for the deployment.
pub type Subject = u128;

macro_rules! chores {
    ($($kind:ident $name:literal,)+) => {
        #[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
        pub enum ChoreKind { $($kind,)+ }

        impl ChoreKind {
            pub const ALL: &'static [Self] = &[$(Self::$kind,)+];

            pub fn name(self) -> &'static str {
                match self { $(Self::$kind => $name,)+ }
            }
        }
    };
}

chores! {
    Autoscaling "autoscaling",
    CaSchedule "ca_schedule",
    CertificateStages "certificate_stages",
    Drains "drains",
    Drills "drills",
    ExtraStandbys "extra_standbys",
    FormerSources "former_sources",
    HomeRegions "home_regions",
    Links "links",
    LockOuts "lock_outs",
    Maintenance "maintenance",
    MinorUpgrades "minor_upgrades",
    NodeKeys "node_keys",
    Notices "notices",
    Patience "patience",
    Pauses "pauses",
    Promotions "promotions",
    Rebalancing "rebalancing",
    RecordFormat "record_format",
    Rollbacks "rollbacks",
    TableRecoveries "table_recoveries",
    UpgradeForks "upgrade_forks",
}

impl ChoreKind {
    /// The subjects for which the chore runs now. A chore that loses a subject forgets its memory and its findings about it.
    /// The runner asks after every change of the record, so the answer must not read all clusters.
    pub fn subjects(self, record: &Record) -> Vec<Subject> {
        let once = |has_work: bool| Vec::from_iter(has_work.then_some(0));
        let each = |chore| Vec::from_iter(record.clusters_with_chore(chore).map(|it| it.id.as_uuid().as_u128()));
        match self {
            // These begin work without a request. During a pause they go on, and their decisions ask the table of activities.
            Self::Autoscaling => once(record.has_format(FLEET) && record.count_scaling_clusters() > 0),
            Self::Drains => once(true),
            Self::Drills => once(record.has_chore(Chore::Restore) || record.has_chore(Chore::Drills)),
            Self::HomeRegions => once(record.has_chore(Chore::HomeRegions)),
            // This one asks the table too. It also stops while the deployment is paused, and so forgets its samples.
            Self::Rebalancing => once(record.pause.is_none() && record.has_chore(Chore::Rebalance)),

            // The others only carry out requests, record facts, or keep keys and certificates valid. A pause does not concern them.
            Self::CaSchedule | Self::NodeKeys | Self::Notices => once(true),
            Self::CertificateStages => once(record.has_chore(Chore::TrustStage) || has_stages_left(record)),
            Self::ExtraStandbys => once(record.clusters_lacking_extras().next().is_some()),
            Self::FormerSources => {
                let former = record.imports.iter().filter(|(_, import)| !record.is_importing(import));
                let former = former.filter(|(id, _)| !record.promotions.contains_key(id));
                former.map(|(id, _)| id.as_uuid().as_u128()).collect()
            }
            Self::Links => record.links.keys().map(|id| id.as_uuid().as_u128()).collect(),
            Self::LockOuts => once(!record.trust.lock_outs.all.is_empty()),
            Self::Maintenance => once(!record.maintenance.is_unused()),
            Self::MinorUpgrades => each(Chore::MinorUpgrade),
            Self::Patience => once(record.has_format(SITES)),
            Self::Pauses => once(record.pause.is_some() || record.has_chore(Chore::Pause)),
            Self::Promotions => record.promotions.keys().map(|id| id.as_uuid().as_u128()).collect(),
            Self::RecordFormat => once(!record.has_format(FORM)),
            Self::Rollbacks => once(record.has_pending_rollbacks()),
            Self::TableRecoveries => each(Chore::RecoveryLogin),
            Self::UpgradeForks => upgrade_forks::forking(record).map(|it| it.operation.as_uuid().as_u128()).collect(),
        }
    }

    /// The chore's decisions, with an empty memory. `None` if the chore works on keys or on other servers, so that only the daemon has it.
    pub fn decider(self, subject: Subject) -> Option<Box<dyn Decider>> {
        let (cluster, operation) = (ClusterId::from_u128(subject), OperationId::from_u128(subject));
        Some(match self {
            Self::Autoscaling => Box::new(autoscaling::Autoscaling::default()),
            Self::CertificateStages => Box::new(certificate_stages::CertificateStages::default()),
            Self::Drains => Box::new(drains::Draining::default()),
            Self::Drills => Box::new(drills::Drills::default()),
            Self::ExtraStandbys => Box::new(extra_standbys::ExtraStandbys::default()),
            Self::HomeRegions => Box::new(home_regions::HomeRegions::default()),
            Self::Maintenance => Box::new(maintenance::HostsAway::default()),
            Self::MinorUpgrades => Box::new(minor_upgrades::MinorSteps::of(cluster)),
            Self::Notices => Box::new(notices::Notices::default()),
            Self::Patience => Box::new(patience::PatienceNotes::default()),
            Self::Pauses => Box::new(pauses::Pauses::default()),
            Self::Promotions => Box::new(promotions::Promoting::of(cluster)),
            Self::Rebalancing => Box::new(rebalancing::Rebalancing::default()),
            Self::RecordFormat => Box::new(record_format::RecordFormat),
            Self::Rollbacks => Box::new(rollbacks::Rollbacks::default()),
            Self::UpgradeForks => Box::new(upgrade_forks::UpgradeFork::of(operation)),
            Self::CaSchedule
            | Self::FormerSources
            | Self::Links
            | Self::LockOuts
            | Self::NodeKeys
            | Self::TableRecoveries => return None,
        })
    }
}
