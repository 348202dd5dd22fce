//! The actions of a standby after the record has chosen another member as leader: copy or rewind the data if needed, then stream.

use crate::action::Action;
use crate::scene;
use crate::scene::{Next, Scene};
use pgstead_types::record::Leadership;
use pgstead_types::report::{ClientAccess, DataIdentity, DataSeen, PostgresSeen, StandbySeen, Unfinished, Upstream};
use pgstead_types::{Finding, MemberId, Step, Trouble};

/// After this many attempts at `pg_rewind`, the member is copied from the leader instead.
const REWINDS_MAX: u32 = 2;

pub(crate) fn next(scene: &Scene<'_>, leader: MemberId) -> Next {
    match &scene.seen.data {
        DataSeen::Absent => clone(scene, leader),
        DataSeen::Lost { .. } if scene::may_start_anew(scene) => clone(scene, leader),
        DataSeen::Lost { .. } => scene::lost(scene),
        // A running copy or rewind also looks like partial data. Partial data is discarded only if neither is running.
        DataSeen::Partial => match copying(scene) {
            Some(Step::Clone) => clone(scene, leader),
            Some(_) => rewind(scene, leader),
            None if scene.awaits_adoption() => adopt(scene),
            None => Next::act(Action::DiscardPartial),
        },
        DataSeen::Foreign { .. } => Next::wait(),
        DataSeen::Present(identity) if identity.incarnation != scene.member.current() => {
            rebuild(scene, leader, identity)
        }
        DataSeen::Present(_) => stand_by(scene, leader),
    }
}

/// Whether the leader has been promoted to its epoch's timeline. Before that, no member copies from it.
fn leader_runs(scene: &Scene<'_>) -> bool {
    matches!(scene.cluster.leadership, Leadership::Promoted { .. } | Leadership::Confirmed { .. })
}

fn clone(scene: &Scene<'_>, leader: MemberId) -> Next {
    if !leader_runs(scene) {
        return Next::wait();
    }
    Next::act(Action::Clone { incarnation: scene.member.current(), from: leader, epoch: scene.epoch() })
}

/// Adopts the member's seed. Like a copy, this waits for the leader's promotion, because there is no upstream before.
fn adopt(scene: &Scene<'_>) -> Next {
    if !leader_runs(scene) {
        return Next::wait();
    }
    Next::act(Action::AdoptData { incarnation: scene.member.current() })
}

/// The copy or rewind that is running now. A failed one that waits for its retry does not count.
fn copying(scene: &Scene<'_>) -> Option<Step> {
    let working = scene.seen.working.as_ref().filter(|working| working.error.is_none())?;
    matches!(working.step, Step::Clone | Step::Rewind).then_some(working.step)
}

fn rewind(scene: &Scene<'_>, leader: MemberId) -> Next {
    if !leader_runs(scene) {
        return Next::wait();
    }
    Next::act(Action::Rewind { incarnation: scene.member.current(), from: leader, epoch: scene.epoch() })
}

/// Replaces the data after the record has raised the member's incarnation: with `pg_rewind` if possible, otherwise with a full copy.
fn rebuild(scene: &Scene<'_>, leader: MemberId, identity: &DataIdentity) -> Next {
    if identity.incarnation.number > scene.member.incarnation {
        return Next::refuse(scene.finding(Finding::error(
            "newer_incarnation",
            format!(
                "{} holds {}, which is newer than the recorded incarnation",
                scene.member.name, identity.incarnation
            ),
        )));
    }
    if !leader_runs(scene) {
        return Next::wait();
    }
    match &scene.seen.postgres {
        PostgresSeen::Down { .. } => {}
        PostgresSeen::Standby(_) => return Next::act(Action::StopCleanly { planned: None }),
        // The data is about to be replaced, so there is no reason to let recovery finish.
        PostgresSeen::Starting | PostgresSeen::Primary(_) | PostgresSeen::Unresponsive { .. } => {
            return Next::act(Action::Fence);
        }
    }
    let rewinds = match &scene.seen.working {
        Some(working) if working.step == Step::Rewind => working.attempt,
        _ => 0,
    };
    // `pg_rewind` overwrites the member's data. Until the epoch is confirmed, that may be the last copy of acknowledged commits.
    // A full copy sets the old data aside instead.
    let may_rewind = scene.cluster.is_confirmed()
        && !wants_all_pages(scene)
        // Data that was given up may hold commits that exist nowhere else. It is kept for the operator, and the member gets a full copy.
        && !scene.cluster.is_abandoned(identity.incarnation);
    if rewinds < REWINDS_MAX && may_rewind { rewind(scene, leader) } else { clone(scene, leader) }
}

/// Whether `pg_rewind` cannot repair the member: it keeps unchanged pages, even corrupt ones, and needs crash recovery to finish.
fn wants_all_pages(scene: &Scene<'_>) -> bool {
    let of_pages = |trouble: &Trouble| matches!(trouble, Trouble::Corrupted { .. } | Trouble::RecoveryStuck { .. });
    scene.seen.troubles.iter().any(of_pages)
}

fn stand_by(scene: &Scene<'_>, leader: MemberId) -> Next {
    match &scene.seen.postgres {
        PostgresSeen::Primary(_) => Next::act(Action::Fence),
        // A hung Postgres may be a primary of an older epoch, which becomes a standby only by a restart. A hung standby is useless too.
        PostgresSeen::Unresponsive { .. } if scene.hangs() => Next::act(Action::Fence),
        PostgresSeen::Starting | PostgresSeen::Unresponsive { .. } => Next::wait(),
        PostgresSeen::Down { .. } => {
            // A seeded standby holds clients: it has the source cluster's passwords until it has replayed the leader's WAL.
            let access = if scene.is_seeded() { ClientAccess::Holding } else { access(scene) };
            Next::act(Action::StartStandby { access, alone: false, restarts: scene.member.restarts })
        }
        // A standby of a cluster that is kept aside disconnects its clients before it takes any other action.
        PostgresSeen::Standby(standby) if scene.cluster.aside.is_some() && standby.access == ClientAccess::Open => {
            Next::act(Action::HoldClients { by: None })
        }
        PostgresSeen::Standby(standby) => stream(scene, leader, standby),
    }
}

/// Whether a standby may accept clients. In a cluster that is kept aside, it must not even serve reads.
fn access(scene: &Scene<'_>) -> ClientAccess {
    if scene.cluster.aside.is_some() { ClientAccess::Holding } else { ClientAccess::Open }
}

fn stream(scene: &Scene<'_>, leader: MemberId, standby: &StandbySeen) -> Next {
    if scene.seen.restarts < scene.member.restarts {
        return Next::act(Action::StopCleanly { planned: None });
    }
    let relay = scene.cluster.relay_of(scene.member.id);
    let wanted = Upstream { leader, epoch: scene.epoch(), relay };
    if standby.upstream == Some(wanted) {
        // The record may name an upstream again that the node had begun to disconnect. The node finishes the interrupted step first.
        match standby.unfinished {
            Some(Unfinished::Cut) => return Next::act(Action::CutUpstream),
            Some(Unfinished::Follow) => return Next::act(Action::Follow { of: wanted }),
            Some(Unfinished::Relay) | None => {}
        }
        // A relay forwards only the WAL that it streams itself. A promise or a new upstream ends the incoming and outgoing streams.
        let admitted = scene.cluster.relayed_by(scene.member.id);
        if standby.relays_to != admitted || !standby.slots.is_superset(&admitted) || standby.unfinished.is_some() {
            return Next::act(Action::Relay { epoch: scene.epoch(), admitted });
        }
        return match (standby.access, access(scene)) {
            (ClientAccess::Holding, ClientAccess::Open) => Next::act(Action::OpenClients),
            _ => Next::wait(),
        };
    }
    if standby.upstream.is_some() {
        // The old WAL receiver must be gone before a new one starts.
        return Next::act(Action::CutUpstream);
    }
    let Some(position) = standby.position else { return Next::wait() };
    if standby.expects.is_some_and(|expected| !scene.leads_through(expected)) {
        return Next::act(Action::StopCleanly { planned: None });
    }
    match scene.cluster.may_follow(position) {
        Some(true) => Next::act(Action::Follow { of: wanted }),
        Some(false) => Next::refuse(scene.finding(Finding::warning(
            "diverged",
            format!(
                "the log of {} ends at {position}, which is not part of the leader's history; it will be rewound or copied",
                scene.member.name
            ),
        ))),
        None => Next::wait(),
    }
}

#[cfg(test)]
mod tests;
