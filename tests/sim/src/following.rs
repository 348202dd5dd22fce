//! Simulates a cluster that is sealed under faults. It then writes again, or follows its successor and is promoted when that has stopped.
//! The successor is only its WAL: it writes, becomes unreachable, and fails over to a server that lacks its last records.

use crate::invariants::seal_is_final;
use crate::machine::Mode;
use crate::rng::Rng;
use crate::run::{RunResult, heal, play, settle, shape};
use crate::wal::{Wal, WalContent};
use crate::world::{CLUSTER, World, member_id};
use pgstead_core::SourceSeen;
use pgstead_types::record::{
    ClusterChange, ClusterRecord, Command, Deleted, RepositorySource, Source, StandbyStep, Successor,
};
use pgstead_types::report::following::{FollowingSeen, SourceProblem};
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{Position, Timeline, WallTime};
use std::time::Duration;

const TURN: Duration = Duration::from_millis(100);
/// How many turns a step may take once the faults have ended. The longest wait is the pause between two rebuilds of a member.
const TURNS_MAX: usize = 12_000;

/// The server that takes the writes while the cluster follows.
pub struct Outside {
    pub wal: Wal,
    pub is_reachable: bool,
    /// The number of WAL records that a failover of this server keeps.
    durable: usize,
    /// The timelines that this server has made.
    pub timelines: Vec<u32>,
}

impl Outside {
    /// The successor of a cluster that was sealed with this WAL, on a new timeline.
    pub(crate) fn after(sealed: Wal, cluster: &ClusterRecord) -> Self {
        let mut outside = Self { durable: sealed.len(), wal: sealed, is_reachable: true, timelines: Vec::new() };
        outside.begin_timeline(cluster.last_timeline.0 + 1);
        outside
    }

    /// The model's head has no WAL receiver, like one that follows a repository.
    pub(crate) fn source() -> Source {
        let cluster = pgstead_types::ClusterId::from_u128(u128::MAX);
        Source::Repository(RepositorySource { repository: "far".into(), cluster, name: "dr".into(), delay_ms: 0 })
    }

    pub(crate) fn write(&mut self, what: WalContent) {
        self.wal.write(self.timeline(), what);
    }

    /// The answer to a controller that asks whether this server has stopped.
    pub(crate) fn seen(&self) -> SourceSeen {
        let last_timeline = Timeline(self.timeline());
        match self.wal.records().last().map(|record| record.what) {
            Some(WalContent::ShutdownCheckpoint) => {
                let position = Position { timeline: last_timeline, lsn: self.wal.lsn(self.wal.len() - 1) };
                SourceSeen::Sealed { position, last_timeline }
            }
            _ => SourceSeen::Writable { why: "dr takes writes".into() },
        }
    }

    fn begin_timeline(&mut self, timeline: u32) {
        self.wal.truncate(self.durable);
        self.wal.write(timeline, WalContent::EndOfRecovery);
        self.timelines.push(timeline);
        self.durable = self.wal.len();
    }

    fn timeline(&self) -> u32 {
        self.wal.timeline(self.wal.len())
    }
}

impl World {
    pub(crate) fn following_seen(&self, n: usize, cluster: &ClusterRecord) -> Option<FollowingSeen> {
        let head = cluster.leadership.head()?;
        self.machines[n].run.as_ref().filter(|run| run.mode == Mode::Standby && run.recovered)?;
        let data = self.machines[n].data()?;
        let wal = data.wal.history(data.flushed);
        let outside = self.outside.as_ref().filter(|_| head == member_id(n) && cluster.following.is_some());
        let problem = outside.and_then(|outside| match outside.is_reachable {
            true => SourceProblem::between(&wal, outside.wal.history(outside.wal.len())),
            false => Some(SourceProblem::Unavailable { why: "it is down".into() }),
        });
        Some(FollowingSeen { wal, problem, ..FollowingSeen::default() })
    }

    /// Gives the source's new WAL to every Postgres that runs as a head, also to one that the record has replaced.
    pub(crate) fn feed_heads(&mut self) {
        let Some(wal) = self.outside.as_ref().filter(|outside| outside.is_reachable).map(|outside| outside.wal.clone())
        else {
            return;
        };
        for n in 0..self.members {
            let is_stopped = self.machines[n].frozen || self.machines[n].full;
            let Some((run, data)) = self.machines[n].live().filter(|_| !is_stopped) else { continue };
            let is_head = run.certificate && run.upstream.is_some_and(|of| of.leader == member_id(n));
            if is_head && run.postmaster && !run.hung && wal.begins_with(&data.wal, data.wal.len()) {
                data.wal = wal.clone();
                data.history_files.extend(wal.timelines());
                (data.flushed, run.replayed, run.recovery_target) = (wal.len(), wal.len(), wal.timeline(wal.len()));
                self.stream(n);
                self.touch(n);
            }
        }
    }

    /// Proposes the step that `next` gives for the controller's record, every turn, until `is_done`. The faults end by themselves.
    fn pursue(
        &mut self,
        is_done: impl Fn(&ClusterRecord) -> bool,
        next: impl Fn(&World, usize, &ClusterRecord) -> Option<StandbyStep>,
    ) -> Result<(), String> {
        for turn in 0..TURNS_MAX {
            if self.cluster().is_some_and(&is_done) {
                return Ok(());
            }
            if turn == TURNS_MAX / 20 {
                self.calm();
            }
            if let Some(n) = self.controller()
                && let Some(cluster) = self.cluster()
                && let Some(step) = next(self, n, cluster)
            {
                let (revision, change) = (cluster.revision, ClusterChange::Standby { step });
                self.propose(Command::ChangeCluster { at: WallTime(0), cluster: CLUSTER, revision, change });
            }
            self.feed_heads();
            self.run_for(TURN)?;
        }
        Err(format!("the handover is stuck in {:?}: {:?}", self.cluster().map(|held| &held.leadership), self.findings))
    }
}

pub fn run_standby_seed(seed: u64) -> RunResult {
    let (members, sync_replicas) = shape(seed);
    let spec = ClusterSpec { members: members as u8, sync_replicas, ..ClusterSpec::named("app") };
    play(seed, members, World::of(seed, spec, members.max(3)), |world| course(world, Rng::new(seed ^ 0x5EA1)))
}

fn course(world: &mut World, mut rng: Rng) -> Result<(), String> {
    for home in [None, Some(0)] {
        world.add_client(home, u64::MAX);
    }
    settle(world, Duration::from_secs(60))?;
    draw_faults(world, &mut rng)?;
    let begin =
        StandbyStep::BeginSeal { operation: world.next_operation(), successor: Successor::Follower("dr".into()) };
    world.pursue(
        |cluster| cluster.sealed_at().is_some(),
        |_, _, cluster| cluster.seal.is_none().then(|| begin.clone()),
    )?;
    let sealed = seal_is_final::sealed_wal(world)?;
    draw_faults(world, &mut rng)?;
    if rng.chance(30) {
        if rng.chance(50) {
            give_back(world, &mut rng)?;
        }
        world.count("seals lifted");
        world.pursue(|cluster| cluster.seal.is_none(), |_, _, _| Some(StandbyStep::Unseal { why: "a test".into() }))?;
        return heal(world);
    }
    follow(world, &mut rng, sealed)?;
    draw_faults(world, &mut rng)?;
    world.pursue(|cluster| cluster.following.is_none(), promotion)?;
    world.count("standby clusters promoted");
    draw_faults(world, &mut rng)?;
    heal(world)
}

/// The way back from an adoption deletes the sealed cluster. Its former servers take the writes, so even an undelete must not give it a primary.
fn give_back(world: &mut World, rng: &mut Rng) -> Result<(), String> {
    world.count("clusters given back");
    for must_be_deleted in [true, false] {
        draw_faults(world, rng)?;
        for turn in 0..TURNS_MAX {
            if world
                .machines
                .iter()
                .any(|machine| machine.run.as_ref().is_some_and(|run| run.postmaster && run.is_primary()))
            {
                return Err("a cluster that was given back runs a primary".into());
            }
            let is_done = world.cluster().is_some_and(|cluster| cluster.deleted().is_some() == must_be_deleted);
            if is_done && turn >= 100 {
                break;
            }
            if turn == TURNS_MAX / 20 {
                world.calm();
            }
            if let Some(revision) = world.cluster().map(|cluster| cluster.revision).filter(|_| !is_done) {
                let (operation, at) = (world.next_operation(), WallTime(0));
                let deleted = Deleted::new(world.next_operation(), at, Duration::from_secs(24 * 3600));
                let change = match must_be_deleted {
                    true => ClusterChange::DeleteForNow { operation, deleted },
                    false => ClusterChange::Undelete { operation },
                };
                world.propose(Command::ChangeCluster { at, cluster: CLUSTER, revision, change });
            }
            world.run_for(TURN)?;
        }
    }
    Ok(())
}

fn draw_faults(world: &mut World, rng: &mut Rng) -> Result<(), String> {
    if rng.chance(70) {
        world.draw_faults(false);
    }
    world.run_for(rng.ms(0, 2000))
}

/// Lets the successor write for a while, and stops it cleanly.
fn follow(world: &mut World, rng: &mut Rng, sealed: Wal) -> Result<(), String> {
    let follow = StandbyStep::Follow { source: Outside::source() };
    world.pursue(|cluster| cluster.following.is_some(), |_, _, _| Some(follow.clone()))?;
    world.outside = world.cluster().map(|cluster| Outside::after(sealed, cluster));
    for left in (0..=rng.below(200)).rev() {
        let Some(outside) = &mut world.outside else { break };
        match rng.below(100) {
            _ if left == 0 => {
                outside.write(WalContent::ShutdownCheckpoint);
                outside.is_reachable = true;
            }
            0 => outside.begin_timeline(outside.timeline() + 1),
            1 | 2 => outside.is_reachable = !outside.is_reachable,
            3 | 4 => world.draw_faults(false),
            5..50 => outside.durable = outside.wal.len(),
            _ => outside.write(WalContent::Checkpoint),
        }
        world.feed_heads();
        world.run_for(TURN)?;
    }
    Ok(())
}

/// Ends following once the controller on machine `n` has heard that the head has the source's last record.
fn promotion(world: &World, n: usize, cluster: &ClusterRecord) -> Option<StandbyStep> {
    let outside = world.outside.as_ref()?;
    let end = pgstead_core::following_end(cluster, &world.view(n)?, &world.policy, Timeline(outside.timeline()))?;
    (end.position == outside.wal.position(outside.wal.len())).then_some(StandbyStep::EndFollowing(end))
}
