//! The hosts that a fault hits, if the cluster survives that.

use super::parts::{Action, Aim, Fault};
use pgstead_types::survival::{Host, LossEffect, Part, Spread, Survive};
use std::collections::BTreeSet;
use std::time::Duration;

/// A member whose every flush takes longer counts as lost.
const SERVING_DELAY_MAX: Duration = Duration::from_secs(1);

/// Names of nodes.
pub type Hit = BTreeSet<String>;

pub fn names(hit: &Hit) -> String {
    hit.iter().cloned().collect::<Vec<_>>().join(", ")
}

/// Whether the cluster survives their loss or not.
pub fn targets(fault: &Fault, spread: &Spread) -> Result<Hit, String> {
    let mut hit = Hit::new();
    for aim in &fault.on {
        hit.extend(find(*aim, spread, &hit)?.into_iter().map(|host| host.name.clone()));
    }
    let action = fault.action;
    if !action.takes_host() {
        if fault.on.contains(&Aim::Quorum) {
            return Err(format!("{action} does not affect the quorum; aim it at the leader or a standby"));
        }
        hit.retain(|name| spread.hosts.iter().any(|host| host.name == *name && host.part != Part::NoMember));
    }
    Ok(hit)
}

pub fn serves_while_slow(fault: &Fault) -> bool {
    fault.action == Action::SlowDisk && fault.delay <= SERVING_DELAY_MAX
}

pub fn aim(fault: &Fault, spread: &Spread) -> Result<Hit, String> {
    let hit = targets(fault, spread)?;
    other_end(fault, spread, &hit)?;
    if let Some(region) = &fault.to_region {
        let has_member = spread.hosts.iter().any(|host| host.place.region == *region && host.part != Part::NoMember);
        return has_member.then_some(hit).ok_or(format!("region {region} has no member; name another one in `to`"));
    }
    if fault.action == Action::Switchover {
        return find(Aim::Standby, spread, &hit).map(|_| hit);
    }
    // A slow member still serves, and a killed Postgres is started again at once.
    if serves_while_slow(fault) || (fault.action == Action::KillPostmaster && hit.len() == 1) {
        return Ok(hit);
    }
    survived(spread, &hit).map(|_| hit)
}

/// The hosts at the other end of a cut line from `hit`. Empty for any other fault.
pub fn other_end(fault: &Fault, spread: &Spread, hit: &Hit) -> Result<Hit, String> {
    let Some(aim) = fault.other_end else { return Ok(Hit::new()) };
    Ok(find(aim, spread, hit)?.into_iter().map(|host| host.name.clone()).collect())
}

pub fn survived(spread: &Spread, hit: &Hit) -> Result<LossEffect, String> {
    let effect = spread.effect(|host| hit.contains(&host.name));
    effect.is_survived().then_some(effect).ok_or_else(|| {
        format!(
            "the cluster cannot survive the loss of {} ({effect}); hit fewer hosts, or give it more hosts, members or `survive`",
            names(hit)
        )
    })
}

fn find<'a>(aim: Aim, spread: &'a Spread, taken: &Hit) -> Result<Vec<&'a Host>, String> {
    let playing = |part| spread.hosts.iter().filter(move |host| host.part == part);
    let leader = playing(Part::Leader).next().ok_or("the cluster has no leader")?;
    let standby = |area: Survive| {
        let mut all = playing(Part::Counts).chain(playing(Part::Follows));
        let found = all.find(|host| !taken.contains(&host.name) && !area.joins(&host.place, &leader.place));
        found.map(|host| (host, area)).ok_or_else(|| match area {
            Survive::Host => "the cluster has too few standbys for this fault; give it more members".to_string(),
            _ => format!("the cluster has too few standbys outside of the leader's {area}; give it members elsewhere"),
        })
    };
    let (first, area) = match aim {
        // Only the running deployment knows the holder. Until then the leader stands for it, as the worst case.
        Aim::Leader | Aim::AddressHolder => (leader, Survive::Host),
        Aim::LeaderZone => (leader, Survive::Zone),
        Aim::LeaderRegion => (leader, Survive::Region),
        Aim::Standby => standby(Survive::Host)?,
        Aim::OtherStandby => {
            let first = find(Aim::Standby, spread, &Hit::new())?.into_iter().map(|host| host.name.clone());
            return find(Aim::Standby, spread, &first.collect());
        }
        Aim::All => return Ok(spread.hosts.iter().collect()),
        Aim::StandbyZone => standby(Survive::Zone)?,
        Aim::StandbyRegion => standby(Survive::Region)?,
        Aim::HomeRegion => {
            let home = spread.home.as_ref().ok_or("the cluster has no home region; give it leader_regions")?;
            let first = spread.hosts.iter().find(|host| host.place.region == *home && host.part != Part::NoMember);
            (first.ok_or_else(|| format!("the home region {home} has no member; move one there"))?, Survive::Region)
        }
        Aim::Quorum => {
            let least_needed = [Part::NoMember, Part::Follows, Part::Counts, Part::Leader];
            let mut voters: Vec<&Host> = least_needed.into_iter().flat_map(playing).filter(|host| host.votes).collect();
            voters.truncate(voters.len().div_ceil(2));
            return Ok(voters);
        }
    };
    Ok(spread.hosts.iter().filter(|host| host.name == first.name || area.joins(&host.place, &first.place)).collect())
}
