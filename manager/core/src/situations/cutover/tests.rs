//! Tests of the decision to promote a standby cluster.

use super::*;
use crate::observed::testing::{END, OPERATION, World, at, member, world};
use pgstead_types::WallTime;
use pgstead_types::record::{Following, Leadership, ServerSource, Source};
use pgstead_types::report::following::{FollowingSeen, WalHistory};
use pgstead_types::server_address::HostPort;

const CHECKPOINT: u64 = END - 120;

/// The head `b` streams, and its WAL ends with a shutdown checkpoint.
fn streaming() -> World {
    let source = ServerSource { address: Default::default(), slot: String::new(), is_pgstead: false };
    let wal = WalHistory { end: at(2, END), forks: Vec::new() };
    let seen = FollowingSeen { wal, shutdown_checkpoint: Some(at(2, CHECKPOINT)), ..FollowingSeen::default() };
    world().leader("a").standby("b", 0).report("b", |report| report.following = Some(seen)).recorded(|cluster| {
        cluster.leadership = Leadership::Following { head: member("b") };
        cluster.following = Some(Following::of(Source::Server(source.into())));
    })
}

fn stopped() -> World {
    streaming().on_standby("b", |standby| standby.receiver = None)
}

fn requested_at(lsn: u64) -> Promotion {
    Promotion {
        preferred: None,
        operation: OPERATION,
        source_reached: at(2, lsn),
        accepts_data_loss: false,
        expires: WallTime(i64::MAX),
    }
}

fn hosts(states: &[HostState]) -> SourceSeen {
    SourceSeen::Hosts((1..).map(|port| HostPort { host: "old".into(), port }).zip(states.iter().cloned()).collect())
}

fn cutover(world: &World) -> Cutover<'_> {
    Cutover { cluster: &world.record, observed: &world.observed, policy: &world.policy }
}

fn decide(world: &World, promotion: Promotion, states: &[HostState]) -> Result<SourceChange, String> {
    cutover(world).decide(&promotion, cutover(world).checkpoint(), &hosts(states))
}

fn silent() -> HostState {
    HostState::Unknown { why: "no answer".into() }
}

#[test]
fn a_fresh_checkpoint_and_no_primary_allow_the_promotion() {
    let step = decide(&stopped(), requested_at(CHECKPOINT), &[HostState::Stopped, HostState::Standby(at(2, END))]);
    assert!(matches!(step, Ok(SourceChange::Promote { seal: Some(_), .. })), "{step:?}");
}

#[test]
fn the_checkpoint_of_a_restart_is_no_seal() {
    let step = decide(&stopped(), requested_at(CHECKPOINT), &[HostState::Primary(at(2, END))]);
    assert_eq!(step, Ok(SourceChange::NoteSourceReached { position: at(2, END) }));
    assert!(decide(&stopped(), requested_at(END), &[HostState::Stopped]).is_err());
    assert!(cutover(&stopped()).obstacle(&hosts(&[HostState::Stopped])).is_some());
}

#[test]
fn an_answer_from_before_the_checkpoint_proves_nothing() {
    assert!(cutover(&stopped()).decide(&requested_at(0), None, &hosts(&[HostState::Stopped])).is_err());
}

#[test]
fn a_silent_host_or_a_standby_with_more_wal_needs_consent_to_loss() {
    for other in [silent(), HostState::Standby(at(2, END + 8)), HostState::Standby(at(3, END))] {
        let states = [HostState::Stopped, other];
        assert!(decide(&stopped(), requested_at(0), &states).is_err());
        let step = decide(&stopped(), Promotion { accepts_data_loss: true, ..requested_at(0) }, &states);
        assert!(matches!(step, Ok(SourceChange::Promote { seal: None, .. })), "{step:?}");
    }
}

#[test]
fn consent_to_loss_does_not_overrule_a_running_source() {
    let forced = Promotion { accepts_data_loss: true, ..requested_at(END) };
    assert!(decide(&stopped(), forced, &[HostState::Primary(at(2, END))]).is_err());
    assert!(decide(&streaming(), forced, &[silent()]).is_err());
}

#[test]
fn a_request_expires_only_while_the_source_takes_writes() {
    let old = Promotion { expires: WallTime(i64::MIN), ..requested_at(0) };
    let step = decide(&stopped(), old, &[HostState::Primary(at(2, END))]);
    assert!(matches!(step, Ok(SourceChange::EndPromotion { failure: Some(_), .. })), "{step:?}");
    assert!(matches!(decide(&stopped(), old, &[HostState::Stopped]), Ok(SourceChange::Promote { .. })));
}

/// The end of a server's WAL, and the shutdown checkpoint that ends it.
type Wal = (u64, Option<u64>);

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Debug)]
struct Model {
    source: Wal,
    head: Wal,
    is_running: bool,
    is_connected: bool,
    source_reached: u64,
}

impl Model {
    fn streamed(self) -> Self {
        Self { head: if self.is_running && self.is_connected { self.source } else { self.head }, ..self }
    }

    /// The state after one round of the controller. `None` if it promotes.
    fn observed(self) -> Option<Self> {
        let wal = WalHistory { end: at(2, self.head.0), forks: Vec::new() };
        let seen =
            FollowingSeen { wal, shutdown_checkpoint: self.head.1.map(|lsn| at(2, lsn)), ..FollowingSeen::default() };
        let world = if self.is_running && self.is_connected { streaming() } else { stopped() };
        let upstream = pgstead_types::report::Upstream::of(member("b"), world.record.epoch);
        let world = world
            .report("b", |report| report.following = Some(seen))
            .on_standby("b", |head| head.upstream = Some(upstream));
        let host = if self.is_running { HostState::Primary(at(2, self.source.0)) } else { HostState::Stopped };
        match decide(&world, requested_at(self.source_reached), &[host]) {
            Ok(SourceChange::NoteSourceReached { position }) => Some(Self { source_reached: position.lsn.0, ..self }),
            Ok(_) => {
                assert!(!self.is_running && self.head == self.source, "{self:?}");
                None
            }
            Err(_) => Some(self),
        }
    }

    /// A commit, a clean stop, a crash, a start, or a change of the head's connection. The controller sees each run at least once.
    fn successors(self) -> Vec<Self> {
        let (end, mut next) = (self.source.0, vec![Self { is_connected: !self.is_connected, ..self }.streamed()]);
        if self.is_running {
            next.push(Self { source: (end + 1, None), ..self }.streamed());
            next.push(Self { is_running: false, ..Self { source: (end + 1, Some(end)), ..self }.streamed() });
            next.push(Self { is_running: false, ..self });
        } else {
            next.extend(Self { is_running: true, ..self }.streamed().observed());
        }
        next
    }
}

#[test]
fn no_order_of_restarts_and_broken_streams_promotes_without_every_commit() {
    let start =
        Model { source: (END, None), head: (END, None), is_running: true, is_connected: true, source_reached: END };
    let (mut open, mut visited, mut promotions) = (vec![start], std::collections::BTreeSet::new(), 0);
    while let Some(state) = open.pop() {
        if state.source.0 <= END + 6 && visited.insert(state) {
            promotions += usize::from(state.observed().is_none());
            open.extend(state.successors().into_iter().chain(state.observed()));
        }
    }
    assert!(promotions > 0 && visited.len() > 100, "{promotions} promotions in {} states", visited.len());
}

#[test]
fn a_member_that_may_return_is_awaited_briefly_instead_of_being_copied() {
    let awaits = |world: &World, ready_since: Tick| {
        let Ok(SourceChange::Promote { mut end, .. }) = decide(world, requested_at(0), &[HostState::Stopped]) else {
            panic!("the source has stopped");
        };
        end.rebuild.retain(|id| *id == member("c"));
        cutover(world).returning_member(&end, ready_since).is_some()
    };
    let with_c = || stopped().standby("c", 0);
    let (now, patience) = (with_c().observed.now, with_c().policy.report_patience);

    let starts = with_c().down("c", None);
    assert!(awaits(&starts, now));
    assert!(!awaits(&starts.later(patience), now), "clients wait no longer than this");
    assert!(awaits(&with_c().gone("c"), now));
    assert!(!awaits(&with_c().gone("c").later(patience), now + patience), "its host has been away for long");
    assert!(!awaits(&with_c().lost_data("c"), now));
    let wal = WalHistory { end: at(2, END), forks: Vec::new() };
    let follows = with_c().report("c", |report| report.following = Some(FollowingSeen { wal, ..Default::default() }));
    assert!(!awaits(&follows, now));
}
