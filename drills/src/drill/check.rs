//! Refuses, before anything is started, a drill that could not pass.

use super::aim::aim;
use super::groups::{aim_group, groups, plain};
use super::parts::{Action, Aim, Drill, Fault, Mistake};
use crate::measure::{Amount, Measure};
use pgstead_core::{Facts, PlacementRequest, place, voters_to_survive};
use pgstead_types::record::{NodeRecord, Record, WitnessRecord};
use pgstead_types::spec::{ClusterSpec, Durability};
use pgstead_types::survival::{Host, Part, Spread};
use pgstead_types::{NodeId, WallTime};
use std::time::Duration;

/// No configuration suspects a silent host sooner.
const SILENCE_MIN: Duration = Duration::from_secs(1);
/// It bounds how long a fault is held, too.
const EXPECTED_MAX: Duration = Duration::from_secs(3600);
/// The history is kept in memory, at about 300 bytes for each.
pub const STATEMENTS_MAX: usize = 2_000_000;

/// Whatever holds on any cluster.
pub fn check_drill(drill: &Drill) -> Result<(), Mistake> {
    check_import(drill)?;
    check_added_members(drill)?;
    check_length(drill).and_then(|()| check_address(drill)).and_then(|()| check_expectations(drill))
}

fn check_import(drill: &Drill) -> Result<(), Mistake> {
    let is_alone = drill.faults.len() == 1 && drill.floating_address.is_none();
    match drill.faults.iter().find(|fault| fault.action == Action::Import && (fault.times > 1 || !is_alone)) {
        Some(fault) => {
            Err(fault.origin.refuses("an import must be the only fault, once, and without a floating address"))
        }
        None => Ok(()),
    }
}

fn check_added_members(drill: &Drill) -> Result<(), Mistake> {
    let mut members = usize::from(drill.spec.members);
    for fault in drill.faults.iter().filter(|fault| fault.action == Action::AddMember || fault.adds_member) {
        members += fault.times;
        if !drill.spec.members_in.is_empty() {
            return Err(fault.origin.refuses("add-member cannot tell the new member's region; remove members_in"));
        }
        if members > drill.hosts.len() {
            return Err(fault.origin.refuses("add-member needs a host without a member; add one to `hosts`"));
        }
    }
    Ok(())
}

fn check_address(drill: &Drill) -> Result<(), Mistake> {
    for fault in drill.faults.iter().filter(|fault| fault.on.contains(&Aim::AddressHolder)) {
        if drill.floating_address.is_none() {
            return Err(fault
                .origin
                .refuses("address-holder needs an address; add through = \"floating-address\" to [load]"));
        }
        if fault.on.len() > 1 || !fault.action.takes_host() {
            return Err(fault
                .origin
                .refuses("address-holder must be the only target, of a fault that hits a whole host or its daemon"));
        }
    }
    Ok(())
}

/// Recoveries add to the time, so the runner watches the same limit.
fn check_length(drill: &Drill) -> Result<(), Mistake> {
    let per_second = drill.clients as u64 * u64::from(drill.per_second);
    let (longest, mut time) = (Duration::from_secs(STATEMENTS_MAX as u64 / per_second), drill.warm_up);
    for fault in &drill.faults {
        time += std::iter::repeat_n(fault.lasts, fault.times).sum::<Duration>();
        if time > longest {
            return Err(fault.origin.refuses(format!(
                "the drill takes at least {time:?}, and its load reaches the limit of {STATEMENTS_MAX} statements after {longest:?}; \
                 shorten the faults, or lower clients or per_second"
            )));
        }
    }
    Ok(())
}

fn check_expectations(drill: &Drill) -> Result<(), Mistake> {
    let between_writes = Duration::from_secs(1) / drill.per_second;
    let is_silent = drill.faults.iter().any(|fault| fault.replaces_leader() && fault.action.is_silent());
    let changes = |fault: &&Fault| fault.replaces_leader() || (fault.action.is_planned() && fault.to_region.is_none());
    let changes: usize = drill.faults.iter().filter(changes).map(|fault| fault.times).sum();
    let failovers: usize = drill.faults.iter().filter(|fault| fault.replaces_leader()).map(|fault| fault.times).sum();
    for (measure, &(most, origin)) in &drill.limits {
        let why = match (measure, most) {
            (_, Amount::Ms(0)) => "everything takes some time".to_string(),
            (_, Amount::Ms(_)) if most > EXPECTED_MAX.into() => "a drill waits for an hour at most".to_string(),
            (Measure::WriteGap | Measure::ClientGap, _) if is_silent && most <= SILENCE_MIN.into() => {
                format!("a silent leader is suspected after {SILENCE_MIN:?} at the earliest")
            }
            (Measure::WriteGap | Measure::ClientGap | Measure::Outage, _) if most <= between_writes.into() => {
                format!("a client writes only every {between_writes:?}")
            }
            (Measure::LeaderChanges, _) if most < changes.into() => format!("the faults cause at least {changes}"),
            (Measure::Errors, _) if most < failovers.into() => {
                format!("a failover ends the busy clients' sessions, and the faults cause at least {failovers}")
            }
            (Measure::Restore, _) if !drill.has(|action| action == Action::Restore) => {
                "no fault is a restore".to_string()
            }
            _ => continue,
        };
        return Err(
            origin.refuses(format!("{} = {most} cannot be expected: {why}; change or remove it", measure.key()))
        );
    }
    Ok(())
}

/// Every fault, against the cluster as it stands.
pub fn check_faults(drill: &Drill, spread: &Spread) -> Result<(), Mistake> {
    let loses_nothing = matches!(drill.limits.get(&Measure::RowsLost), Some((Amount::Count(0), _)));
    for group in groups(&drill.faults) {
        let Some(fault) = plain(group) else {
            aim_group(group, spread)?;
            continue;
        };
        let hit = aim(fault, spread).map_err(|why| fault.origin.refuses(why))?;
        if fault.adds_member && spread.hosts.iter().all(|host| host.part != Part::NoMember || hit.contains(&host.name))
        {
            return Err(fault
                .origin
                .refuses("add-member needs a free host that this fault does not hit; add one to `hosts`"));
        }
    }
    for fault in &drill.faults {
        if spread.asynchronous && fault.may_replace_leader() && loses_nothing {
            let why =
                "an asynchronous cluster may lose commits with its leader; say how many with the expectation rows_lost";
            return Err(fault.origin.refuses(why));
        }
    }
    Ok(())
}

/// Places the cluster on the drill's hosts as the controller would, and checks the faults under each possible leader.
pub fn check_throwaway(drill: &Drill) -> Result<(), Mistake> {
    // Every host gets the image, so it does not matter for placement.
    let (mut record, spec) = (Record::default(), &ClusterSpec { image: None, ..drill.spec.clone() });
    for (number, at) in (1..).zip(&drill.hosts) {
        let node = NodeRecord {
            id: NodeId::from_u128(number),
            name: format!("n{number}"),
            host: String::new(),
            port: 0,
            region: at.region.clone(),
            zone: at.zone.clone(),
            // Any version will do, since all hosts have the same.
            labels: Default::default(),
            client_address: None,
            processor: Default::default(),
            postgres_majors: vec![15],
            pools: Vec::new(),
            joined_at: WallTime(0),
            service: Default::default(),
        };
        record.nodes.insert(node.id, node);
    }
    let placed =
        place(&record, &Facts::default().with_all(record.nodes.keys().copied()), spec, PlacementRequest::New).nodes();
    let (members, _) =
        placed.map_err(|error| drill.spec_origin.refuses(format!("the hosts do not fit the cluster: {error}")))?;
    record.witness = drill.witness.as_ref().map(|at| WitnessRecord {
        id: NodeId::from_u128(u128::MAX),
        name: format!("n{}", drill.hosts.len() + 1),
        host: String::new(),
        port: 0,
        region: at.region.clone(),
        zone: at.zone.clone(),
        root_pem: String::new(),
        key: Default::default(),
        joined_at: WallTime(0),
    });
    let witness = record.witness_node();
    let voters = voters_to_survive(&record, spec.survive);
    members.iter().map(|leader| &record.nodes[leader]).try_for_each(|leader| {
        let host = |node: &NodeRecord| Host {
            name: node.name.clone(),
            place: node.place(),
            votes: voters.contains(&node.id),
            part: match node.id {
                id if id == leader.id => Part::Leader,
                id if !members.contains(&id) => Part::NoMember,
                _ if spec.is_asynchronous() || spec.survive.joins(&node.place(), &leader.place()) => Part::Follows,
                _ => Part::Counts,
            },
            reachable: true,
            serves: true,
        };
        check_faults(drill, &healthy_spread(spec, record.nodes.values().chain(witness.as_ref()).map(host).collect()))
    })
}

/// Of a cluster whose sync set is what its spec asks for.
pub fn healthy_spread(spec: &ClusterSpec, hosts: Vec<Host>) -> Spread {
    let where_not = |may: fn(&pgstead_types::spec::HostRule) -> bool| {
        spec.hosts.iter().filter(|(_, rule)| !may(rule)).map(|(name, _)| name.clone()).collect()
    };
    Spread {
        never_lead: where_not(|rule| rule.may_lead()),
        never_acknowledge: where_not(|rule| rule.may_acknowledge()),
        hosts,
        needed: usize::from(spec.needed()),
        survive: spec.survive,
        asynchronous: spec.is_asynchronous(),
        may_degrade: spec.durability == Durability::Available,
        home: spec.leader_regions.first().cloned(),
    }
}
