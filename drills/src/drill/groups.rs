//! Faults that overlap: the hosts that they hit, the groups that are refused, and whether a safe way to write is left. Pure.

use super::aim::{Hit, names, serves_while_slow, survived, targets};
use super::parts::{Action, Aim, Fault, Mistake};
use super::signals::Process;
use pgstead_types::survival::{Part, Spread};
use std::time::Duration;

/// The nodes get their orders before the first fault of a group, and wait a minute for the start.
const STAGGER_MAX: Duration = Duration::from_secs(30);

/// A fault with the hosts that it hits.
pub type Aimed<'a> = (&'a Fault, Hit);

/// A fault with `after` belongs to the group of the fault before it.
pub fn groups(faults: &[Fault]) -> impl Iterator<Item = &[Fault]> {
    faults.chunk_by(|_, next| next.after.is_some())
}

/// The group's only fault, unless it is harsh. The cluster must survive such a fault.
pub fn plain(group: &[Fault]) -> Option<&Fault> {
    match group {
        [only] if !only.is_harsh() => Some(only),
        _ => None,
    }
}

/// All faults of a group aim at the roles that the members have before the first one.
pub fn aim_group<'a>(group: &'a [Fault], spread: &Spread) -> Result<Vec<Aimed<'a>>, Mistake> {
    let (mut aimed, mut stagger) = (Vec::new(), Duration::ZERO);
    for fault in group {
        let hit = targets(fault, spread).map_err(|why| fault.origin.refuses(why))?;
        stagger += fault.after.unwrap_or_default();
        if stagger > STAGGER_MAX {
            return Err(fault
                .origin
                .refuses(format!("the group's `after` add up to more than {STAGGER_MAX:?}; shorten them")));
        }
        let obstacle = wrong_role(fault, &hit, spread).or_else(|| obstacle(fault, &hit, &aimed));
        if let Some(why) = obstacle {
            return Err(fault.origin.refuses(why));
        }
        aimed.push((fault, hit));
        // A commit is on the leader and on `needed` standbys.
        let damaged = hit_by(&aimed, |fault| fault.action.damages_data());
        if damaged.len() > spread.needed {
            return Err(fault.origin.refuses(format!(
                "{} may hold every copy of a commit; damage at most {} members at a time",
                names(&damaged),
                spread.needed
            )));
        }
    }
    Ok(aimed)
}

pub fn hit_by<'a, 'b: 'a>(aimed: impl IntoIterator<Item = &'a Aimed<'b>>, chosen: fn(&Fault) -> bool) -> Hit {
    aimed.into_iter().filter(|(fault, _)| chosen(fault)).flat_map(|(_, hit)| hit.iter().cloned()).collect()
}

fn is_leader(node: &str, spread: &Spread) -> bool {
    spread.hosts.iter().any(|host| host.name == node && host.part == Part::Leader)
}

fn wrong_role(fault: &Fault, hit: &Hit, spread: &Spread) -> Option<String> {
    let is_leader = |name: &String| is_leader(name, spread);
    let process = fault.signal.map(|sent| sent.process);
    let is_among = |all: &[Process]| process.is_some_and(|process| all.contains(&process));
    let what = process.map_or_else(|| fault.action.to_string(), |process| format!("a signal to the {process}"));
    if (fault.action.hits_replay() || is_among(&Process::OF_STANDBY)) && hit.iter().any(is_leader) {
        return Some(format!("{what} needs a standby; write on = \"standby\""));
    }
    (is_among(&Process::OF_LEADER) && !hit.iter().all(is_leader))
        .then(|| format!("{what} needs the leader; write on = \"leader\""))
}

/// Why the fault cannot begin while the `earlier` ones of its group are held.
fn obstacle(fault: &Fault, hit: &Hit, earlier: &[Aimed<'_>]) -> Option<String> {
    let action = fault.action;
    let meets = |chosen| !hit.is_disjoint(&hit_by(earlier, chosen));
    let is_special = matches!(action, Action::FillDisk | Action::LineCut) || fault.on.contains(&Aim::AddressHolder);
    let why = if !action.hits_hosts() || is_special || fault.adds_member {
        "cannot overlap with other faults, or hit all hosts, in this form; let it run alone"
    } else if matches!(action, Action::LoseWal | Action::OlderDisk) {
        if hit.is_subset(&hit_by(earlier, |fault| fault.action == Action::KillHost)) {
            return None;
        }
        "needs a host that is down; put a kill-host before it, and add after = \"0s\""
    } else if action == Action::DamageWal {
        return None;
    } else if meets(|fault| matches!(fault.action, Action::KillHost | Action::FreezeHost)) {
        "hits a host that an earlier fault has killed or frozen; change their order"
    } else if (action.is_traced() && meets(|fault| fault.action.is_traced()))
        || (action.is_cut() && meets(|fault| fault.action.is_cut()))
        || (action == Action::KillHost && meets(|fault| fault.action == Action::KillDaemon))
    {
        "hits a host that has a fault of this kind already; aim it at another one"
    } else {
        return None;
    };
    Some(format!("{action} {why}"))
}

/// Whether pgstead can let clients write, without a risk to any commit, while these faults stand. Damage counts until its group ends,
/// but alone it always leaves a way: every host is up, and one of them has each commit. `begun` also has the faults that have ended.
pub fn has_safe_way(standing: &[&Aimed<'_>], begun: &[Aimed<'_>], spread: &Spread) -> bool {
    if standing.iter().any(|(fault, _)| holds_up_clients(fault)) {
        return false;
    }
    let mut lost = hit_by(standing.iter().copied(), takes_member);
    if lost.iter().any(|name| is_leader(name, spread)) {
        // A standby that has crashed may have forgotten commits. Only the leader could show that it has not.
        lost.extend(hit_by(begun, may_crash));
    } else if standing.iter().any(|(fault, _)| fault.action.takes_host()) {
        // Nor can a leader whose host has restarted vouch for itself, while the standby that may have its last commits is away.
        let restarts =
            |fault: &Fault| fault.action == Action::KillHost || (fault.action == Action::FailDisk && fault.whole_host);
        lost.extend(hit_by(begun, restarts).into_iter().filter(|name| is_leader(name, spread)));
    }
    lost.is_empty() || standing.iter().all(|(fault, _)| !fault.action.lasts()) || survived(spread, &lost).is_ok()
}

fn may_crash(fault: &Fault) -> bool {
    matches!(
        fault.action,
        Action::KillHost | Action::KillDaemon | Action::KillPostmaster | Action::Signal | Action::FailDisk
    )
}

/// Clients wait for another client's lock, which pgstead must not take away.
fn holds_up_clients(fault: &Fault) -> bool {
    fault.action == Action::LockCatalog
        || fault.signal.is_some_and(|sent| sent.name.stops() && sent.process == Process::Backend)
}

/// pgstead cannot count on the member meanwhile. A reader that blocks replay takes no member, because pgstead may end its session.
fn takes_member(fault: &Fault) -> bool {
    match fault.action {
        Action::Signal => fault.signal.is_some_and(|sent| sent.name.stops()),
        Action::SlowDisk => !serves_while_slow(fault),
        Action::HangDisk | Action::FailDisk | Action::RefuseLogins | Action::SlowReplay => true,
        action => action.takes_host() || action.damages_data(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::drill::check::healthy_spread;
    use crate::drill::file::parse;
    use pgstead_types::spec::ClusterSpec;
    use pgstead_types::survival::{Host, Place};

    fn is_safe(faults: &[&str]) -> bool {
        is_safe_without(0, faults)
    }

    /// Each fault is `do on`, then further keys, and all overlap. So many of the first have `ended`.
    fn is_safe_without(ended: usize, faults: &[&str]) -> bool {
        let table = |(place, fault): (usize, &&str)| {
            let mut words = fault.split(' ');
            let action = words.next().unwrap();
            let on = words.next().map(|on| format!("on = '{on}'\n")).unwrap_or_default();
            let after = if place > 0 { "after = '0s'\n" } else { "" };
            format!("[[fault]]\ndo = '{action}'\n{on}{after}{}\n", words.collect::<Vec<_>>().join("\n"))
        };
        let drill = parse("mine", &faults.iter().enumerate().map(table).collect::<String>()).unwrap();
        let host = |(name, part): (&str, Part)| {
            let place = Place { region: "r".into(), zone: name.into() };
            Host { name: name.into(), place, votes: true, part, reachable: true, serves: true }
        };
        let hosts = [("a", Part::Leader), ("b", Part::Counts), ("c", Part::Counts)].map(host);
        let spread = healthy_spread(&ClusterSpec::named("app"), hosts.into());
        let aimed = aim_group(&drill.faults, &spread).unwrap();
        has_safe_way(&aimed.iter().skip(ended).collect::<Vec<_>>(), &aimed, &spread)
    }

    #[test]
    fn one_sick_member_leaves_a_way_to_write() {
        for fault in ["hang-disk leader", "refuse-logins leader", "damage-wal leader", "slow-replay standby"] {
            assert!(is_safe(&[fault]), "{fault}");
        }
        assert!(is_safe(&["kill-host standby", "older-disk standby"]));
    }

    #[test]
    fn two_members_that_cannot_be_counted_on_leave_none() {
        assert!(!is_safe(&["kill-host all"]));
        assert!(!is_safe(&["freeze-host standby", "hang-disk leader"]));
        assert!(!is_safe(&["damage-wal standby", "kill-host leader"]));
        assert!(!is_safe(&["slow-replay other-standby", "kill-host leader"]));
        assert!(!is_safe(&["kill-host standby", "signal leader signal='STOP' process='postmaster'"]));
    }

    #[test]
    fn a_fault_that_pgstead_can_undo_takes_no_member() {
        assert!(is_safe(&["block-replay standby", "block-replay other-standby", "kill-host leader"]));
        assert!(is_safe(&["kill-host standby", "signal leader signal='TERM' process='postmaster'"]));
    }

    #[test]
    fn a_standby_that_has_crashed_counts_again_once_the_leader_is_back() {
        assert!(!is_safe_without(1, &["kill-host standby", "kill-host leader"]));
        assert!(is_safe_without(1, &["freeze-host standby", "kill-host leader"]));
        assert!(is_safe_without(1, &["kill-host leader", "slow-replay standby"]));
    }

    #[test]
    fn a_leader_whose_host_has_restarted_counts_again_once_every_standby_is_back() {
        assert!(!is_safe_without(1, &["kill-host leader", "freeze-host standby"]));
        assert!(is_safe_without(1, &["freeze-host leader", "freeze-host standby"]));
        assert!(is_safe_without(1, &["kill-host other-standby", "freeze-host standby"]));
    }

    #[test]
    fn another_clients_lock_leaves_no_way() {
        assert!(!is_safe(&["lock-catalog"]));
        assert!(!is_safe(&["signal leader signal='STOP' process='backend'"]));
    }
}
