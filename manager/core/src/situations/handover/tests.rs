//! A seeded simulation of three deployments with their own records. It uses the real transitions and decisions, and models Postgres and
//! the elections. All standby clusters share one follower's credentials, and a gateway may answer from a record of any age.

use super::*;
use crate::observed::testing::{END, OPERATION, World, at, incarnation, member, world};
use crate::situations::cutover::Cutover;
use pgstead_types::followers::{Follower, FollowerSlot, slot_of};
use pgstead_types::record::{
    ClusterChange, EpochReason, Following, Leadership, Promotion, ServerSource, Source, SourceChange, StandbyStep,
    SyncSet,
};
use pgstead_types::report::following::{FollowingSeen, WalHistory};
use pgstead_types::{Lsn, Position, WallTime};

const SITES: usize = 3;
const STEPS: usize = 1500;

/// A deployment with a cluster of one member.
struct Site {
    world: World,
    wal: WalHistory,
    source: usize,
    /// Every state that its gateways have shown.
    published: Vec<Published>,
}

fn gateways() -> Box<ServerSource> {
    Box::new(ServerSource { address: Default::default(), slot: slot_of("dr"), is_pgstead: true })
}

impl Site {
    fn new(number: usize) -> Self {
        let mut site = world().leader("b").standby("a", 0).on_standby("a", |standby| standby.receiver = None);
        site.record = world().leader("a").record;
        let cluster = &mut site.record;
        cluster.id = ClusterId::from_u128(number as u128 + 1);
        cluster.followers.all.insert(
            "dr".into(),
            Follower { certificate_pem: String::new(), ca_pem: String::new(), added_at: WallTime(0) },
        );
        if number > 0 {
            (cluster.configs, cluster.history) = (Vec::new(), Vec::new());
            cluster.leadership = Leadership::Following { head: member("a") };
            cluster.following = Some(Following::of(Source::Server(gateways())));
        }
        let published = vec![cluster.published()];
        Self { world: site, wal: WalHistory { end: at(2, END), forks: Vec::new() }, source: 0, published }
    }

    fn try_apply(&mut self, change: ClusterChange) -> bool {
        let is_applied = self.world.apply(change).is_ok();
        self.published.extend(is_applied.then(|| self.world.record.published()));
        is_applied
    }

    /// Returns the start of the new record.
    fn append(&mut self) -> Position {
        let start = self.wal.end;
        self.wal.end.lsn.0 += 100;
        start
    }

    /// Ends an open election or a begun seal.
    fn settle(&mut self) {
        let cluster = &mut self.world.record;
        let (epoch, timeline, start) = (cluster.epoch, cluster.last_timeline.next(), self.wal.end);
        if let Some(stop) = &mut cluster.switchover {
            stop.draining = true;
            let position = self.append();
            assert!(self.try_apply(ClusterChange::Standby { step: StandbyStep::NoteSealed { position } }));
        } else if matches!(cluster.leadership, Leadership::Electing { .. }) {
            self.wal.forks.push(start);
            self.wal.end.timeline = timeline;
            let (fork_lsn, end_of_recovery) = (self.append().lsn, self.wal.end.lsn);
            let (leader, sync_set, parent) = (incarnation("a", 1), SyncSet::default(), start.timeline);
            for change in [
                ClusterChange::Choose {
                    epoch,
                    leader,
                    timeline,
                    start,
                    sync_set,
                    rebuild: vec![],
                    possible_loss: None,
                },
                ClusterChange::NotePromotion {
                    epoch,
                    timeline,
                    parent,
                    fork_lsn,
                    end_of_recovery,
                    system_identifier: "7".into(),
                },
                ClusterChange::Confirm { epoch },
            ] {
                assert!(self.try_apply(change));
            }
        }
    }

    fn try_promote(&mut self, source: &SourceSeen, accepts_data_loss: bool) -> bool {
        let seen = FollowingSeen { wal: self.wal.clone(), ..FollowingSeen::default() };
        let (id, revision) = (self.world.record.id, self.world.record.revision);
        self.world = std::mem::replace(&mut self.world, world())
            .report("a", |report| (report.cluster, report.revision, report.following) = (id, revision, Some(seen)));
        let World { record: cluster, observed, policy, .. } = &self.world;
        let promotion = Promotion {
            preferred: None,
            operation: OPERATION,
            source_reached: Position::default(),
            accepts_data_loss,
            expires: WallTime(i64::MAX),
        };
        match (Cutover { cluster, observed, policy }).decide(&promotion, None, source) {
            Ok(SourceChange::Promote { end, .. }) => {
                self.try_apply(ClusterChange::Standby { step: StandbyStep::EndFollowing(end) })
            }
            _ => false,
        }
    }

    /// This site's stream, as a member of its source sees it.
    fn stream(&self) -> FollowersSeen {
        let (sender, end) = (Some(format!("pgstead_{}", self.world.record.id.simple())), self.wal.end.lsn);
        let slot = FollowerSlot { name: slot_of("dr"), sender, replayed: Some(end), ..FollowerSlot::default() };
        FollowersSeen { has_role: true, wal_end: end, slots: vec![slot] }
    }

    fn try_demote(&mut self, stream: FollowersSeen) -> bool {
        decide_demotion(&self.world.record, "dr", &[stream], OPERATION)
            .is_ok_and(|step| self.try_apply(ClusterChange::Handover { step }))
    }
}

type Judge = fn(&ClusterRecord, &Published) -> SourceSeen;

struct Simulation {
    sites: [Site; SITES],
    random: u64,
    judge: Judge,
    acknowledged: Vec<Position>,
    promotions: usize,
}

impl Simulation {
    fn below(&mut self, bound: usize) -> usize {
        self.random = self.random.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
        (self.random >> 33) as usize % bound
    }

    fn ask(&mut self, site: usize) -> Published {
        let count = self.sites[site].published.len();
        let index = if self.below(2) == 0 { count - 1 } else { self.below(count) };
        self.sites[site].published[index].clone()
    }

    fn step(&mut self) {
        let (action, one, other) = (self.below(12), self.below(SITES), self.below(SITES));
        let (source, of_other, stream) = (self.sites[one].source, self.ask(other), self.sites[other].stream());
        let (of_source, source_wal) = (self.ask(source), self.sites[source].wal.clone());
        let other_follows = self.sites[other].source == one && self.sites[other].world.record.following.is_some();
        let site = &mut self.sites[one];
        let cluster = &site.world.record;
        match action {
            0 | 1 if cluster.is_confirmed() => self.acknowledged.push(site.append()),
            2 | 3 if cluster.following.is_some() && source_wal.contains(&site.wal) => site.wal = source_wal,
            4 | 5 => site.settle(),
            6 => {
                let (epoch, reason) = (cluster.epoch.next(), EpochReason::NodeLost);
                site.try_apply(ClusterChange::BeginEpoch { epoch, reason, preferred: None, shutdown_checkpoint: None });
            }
            7 | 8 if other_follows => _ = site.try_demote(stream),
            9 | 10 => self.promotions += usize::from(site.try_promote(&(self.judge)(cluster, &of_source), false)),
            11 if check_follow(cluster, &of_other, DataLoss::Refused).is_ok() => {
                let step = HandoverStep::Follow { source: gateways(), loss: DataLoss::Refused };
                assert!(site.try_apply(ClusterChange::Handover { step }));
                site.source = other;
            }
            _ => {}
        }
    }

    fn check(&self) -> Result<(), &'static str> {
        let writable: Vec<&Site> = self.sites.iter().filter(|site| site.world.record.head().is_none()).collect();
        match writable[..] {
            [] if self.sites.iter().all(|site| site.world.record.seal.is_none()) => Err("no side can be promoted"),
            [site] if !self.acknowledged.iter().all(|commit| site.wal.has_record_at(*commit)) => {
                Err("a commit is lost")
            }
            [] | [_] => Ok(()),
            _ => Err("two sides take writes"),
        }
    }
}

/// Returns the number of promotions.
fn simulate(seed: u64, judge: Judge) -> Result<usize, &'static str> {
    let mut run = Simulation {
        sites: std::array::from_fn(Site::new),
        random: seed,
        judge,
        acknowledged: Vec::new(),
        promotions: 0,
    };
    for _ in 0..STEPS {
        run.step();
        run.check()?;
    }
    Ok(run.promotions)
}

#[test]
fn one_side_takes_writes_and_has_every_commit() {
    let promotions: usize =
        (0..200).map(|seed| simulate(seed, judge_source).unwrap_or_else(|why| panic!("seed {seed}: {why}"))).sum();
    assert!(promotions > 600, "only {promotions} promotions were tried");
}

#[test]
fn the_simulation_fails_without_each_rule_of_the_seal() {
    let any_successor: Judge = |cluster, source| {
        let id = source.seal.and_then(|seal| seal.successor).unwrap_or(cluster.id);
        judge_source(&ClusterRecord { id, ..cluster.clone() }, source)
    };
    let any_position: Judge = |cluster, source| match judge_source(cluster, source) {
        SourceSeen::Sealed { position, last_timeline } => {
            SourceSeen::Sealed { position: Position { lsn: Lsn(0), ..position }, last_timeline }
        }
        other => other,
    };
    for (number, judge) in [any_successor, any_position].into_iter().enumerate() {
        assert!((0..200).any(|seed| simulate(seed, judge).is_err()), "rule {number}");
    }
}

/// The cutover also refuses a seal that the head has passed, so the simulation holds with either rule alone.
#[test]
fn a_seal_that_has_promoted_a_cluster_counts_no_more() {
    let [mut app, mut dr] = std::array::from_fn(Site::new);
    assert!(app.try_demote(dr.stream()));
    app.settle();
    let published = app.world.record.published();
    dr.wal = app.wal;
    assert!(dr.try_promote(&judge_source(&dr.world.record, &published), false));
    dr.settle();
    assert!(!matches!(judge_source(&dr.world.record, &published), SourceSeen::Sealed { .. }));
}

#[test]
fn a_demotion_needs_exactly_one_stream_that_has_caught_up() {
    let [app, dr, twin] = std::array::from_fn(Site::new);
    let behind = FollowersSeen { wal_end: Lsn(END + LAG_MAX.0 + 1), ..dr.stream() };
    for members in [vec![], vec![dr.stream(), twin.stream()], vec![behind]] {
        assert!(matches!(decide_demotion(&app.world.record, "dr", &members, OPERATION), Err(NotYet(_))), "{members:?}");
    }
}

#[test]
fn a_seal_that_was_taken_back_promotes_no_head_that_has_followed_since() {
    let [mut app, mut dr] = std::array::from_fn(Site::new);
    assert!(app.try_demote(dr.stream()));
    app.settle();
    let sealed = judge_source(&dr.world.record, &app.world.record.published());
    assert!(app.try_apply(ClusterChange::Handover { step: HandoverStep::TakeBack { operation: OPERATION } }));
    app.settle();
    dr.wal = app.wal;
    assert!(matches!(sealed, SourceSeen::Sealed { .. }) && !dr.try_promote(&sealed, false));
}

#[test]
fn an_old_side_that_failed_over_unseen_follows_only_with_consent() {
    let [mut app, mut dr] = std::array::from_fn(Site::new);
    let (epoch, reason) = (app.world.record.epoch.next(), EpochReason::NodeLost);
    assert!(app.try_apply(ClusterChange::BeginEpoch { epoch, reason, preferred: None, shutdown_checkpoint: None }));
    app.settle();
    assert!(dr.try_promote(&SourceSeen::Unknown { why: String::new() }, true));
    dr.settle();
    let follows = |loss| check_follow(&app.world.record, &dr.world.record.published(), loss).is_ok();
    assert!(!follows(DataLoss::Refused) && follows(DataLoss::Accepted));
}

#[test]
fn a_follower_that_lacks_the_signing_ca_is_no_successor() {
    let [mut app, dr] = std::array::from_fn(Site::new);
    app.world.record.secrets.ca_cert_pem = "rotated".into();
    assert!(!app.try_demote(dr.stream()));
}
