//! The one gate for the record's format versions: when a version may begin, and why a feature that needs one is refused.

use crate::observed::{Connection, NodeSeen, Observed};
use crate::timeouts::Policy;
use pgstead_types::record::{ACCESS, Command, FORM, NodeRecord, REGIONS, Record, SESSIONS};
use pgstead_types::{Finding, FindingCode};

/// Whether the record may begin this version now.
fn may_begin(form: u32, record: &Record, observed: &Observed) -> bool {
    record.has_format(ACCESS) && !record.has_format(form) && obstacle(form, record, observed).is_none()
}

/// The newest version that may begin now.
fn next(record: &Record, observed: &Observed) -> Option<u32> {
    (SESSIONS..=FORM).rev().find(|form| may_begin(*form, record, observed))
}

/// The entry that begins the newest version that may begin now.
pub fn begin_next(record: &Record, observed: &Observed) -> Option<Command> {
    Command::begin_format(next(record, observed)?, observed.wall)
}

/// Refuses a feature that needs this version. `what` names the feature, as the subject of a sentence.
pub fn check(form: u32, what: &str, record: &Record, observed: &Observed) -> Result<(), String> {
    let needs = format!("{what} needs this version of pgstead on every host");
    if record.has_format(form) {
        return Ok(());
    }
    // The features of the early versions wait only for the connected nodes.
    if form < REGIONS {
        let older = connected(record, observed, &|seen| seen.report.record_form < form);
        return older.map_or(Ok(()), |names| Err(format!("{needs}; upgrade {names} first")));
    }
    let cause = obstacle(form, record, observed);
    Err(format!(
        "{needs}, but {}",
        cause.as_deref().unwrap_or("the upgrade is not recorded yet; try again in a few seconds")
    ))
}

/// Refuses a feature that a running gateway of an older build would ignore.
pub fn check_gateways(form: u32, what: &str, record: &Record, observed: &Observed) -> Result<(), String> {
    connected(record, observed, &|seen| has_older_gateway(seen, form)).map_or(Ok(()), |names| {
        Err(format!("{what} needs this version of pgstead in every gateway; restart the gateway on {names} first"))
    })
}

/// Names each host because of which planned changes still end all sessions.
pub fn sessions_not_kept(record: &Record, observed: &Observed, policy: &Policy) -> Vec<Finding> {
    let finding = |node: &NodeRecord| {
        let seen = observed.nodes.get(&node.id);
        let is_overdue = |_: &&str| seen.is_some() || !observed.may_report_soon(node.id, policy);
        let needed = upgrade_needed(seen, SESSIONS, record).filter(is_overdue)?;
        let text = format!("switchovers and restarts still end all sessions, because {} {needed}", node.name);
        Some(Finding::info(FindingCode::SessionsNotKept, text).on_node(node.id))
    };
    record.accepted_nodes().filter(|_| !record.has_format(SESSIONS)).filter_map(finding).collect()
}

/// Names a host that keeps the record from this version, and says what to do.
fn obstacle(form: u32, record: &Record, observed: &Observed) -> Option<String> {
    let why = |node: &NodeRecord| {
        Some(format!("{} {}", node.name, upgrade_needed(observed.nodes.get(&node.id), form, record)?))
    };
    record.accepted_nodes().find_map(why)
}

/// The step that an operator must take on a host before the record can begin this version. No version after [`REGIONS`] waits for gateways.
fn upgrade_needed(seen: Option<&NodeSeen>, form: u32, record: &Record) -> Option<&'static str> {
    match seen {
        // A host that is off counts too. With an older build, its daemon would stop at the first new entry.
        None => Some("has not reported; start it, or remove it"),
        Some(seen) if seen.report.record_form < form => Some("runs an older version of pgstead; upgrade it"),
        Some(seen) if !record.has_format(REGIONS) && has_older_gateway(seen, form.min(REGIONS)) => {
            Some("runs the gateway of an older version; restart that gateway")
        }
        Some(_) => None,
    }
}

fn has_older_gateway(seen: &NodeSeen, form: u32) -> bool {
    seen.report.trust.gateway_form.is_some_and(|known| known < form)
}

/// The names of the connected nodes that are older, if there is one.
fn connected(record: &Record, observed: &Observed, is_older: &dyn Fn(&NodeSeen) -> bool) -> Option<String> {
    let older = observed.nodes.iter().filter(|(_, seen)| seen.connection == Connection::Open && is_older(seen));
    let names = Vec::from_iter(older.filter_map(|(node, _)| record.nodes.get(node)).map(|node| node.name.as_str()));
    (!names.is_empty()).then(|| names.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::observed::testing::{node, world};
    use pgstead_types::record::{CONSOLE, Command, RIGHTS, SAFEGUARDS};
    use pgstead_types::spec::ClusterSpec;

    /// A record of the version `form` with the one node `a`, whose daemon and gateway know these versions.
    fn hosts(form: u32, daemon: u32, gateway: Option<u32>) -> (Record, Observed) {
        let mut observed = world().leader("a").observed;
        let report = &mut observed.nodes.get_mut(&node("a")).unwrap().report;
        (report.record_form, report.trust.gateway_form) = (daemon, gateway);
        let host = NodeRecord {
            id: node("a"),
            name: "a".into(),
            host: "a".into(),
            port: 7480,
            region: "local".into(),
            zone: "local".into(),
            labels: Default::default(),
            client_address: None,
            processor: Default::default(),
            postgres_majors: vec![15],
            pools: Vec::new(),
            joined_at: pgstead_types::WallTime(0),
            service: Default::default(),
        };
        (Record { form, nodes: [(host.id, host)].into(), ..Record::default() }, observed)
    }

    #[test]
    fn the_newest_version_begins_that_every_daemon_knows_and_gateways_count_only_up_to_regions() {
        for (form, daemon, gateway, expected) in [
            (0, FORM, None, None),
            (ACCESS, ACCESS, Some(SESSIONS), None),
            (ACCESS, SESSIONS, Some(ACCESS), None),
            (ACCESS, SESSIONS, None, Some(SESSIONS)),
            (ACCESS, FORM, Some(SESSIONS), Some(SESSIONS)),
            (SESSIONS, CONSOLE, Some(SESSIONS), None),
            (SESSIONS, CONSOLE, Some(REGIONS), Some(CONSOLE)),
            (REGIONS, REGIONS, Some(REGIONS), None),
            (REGIONS, FORM, Some(SESSIONS), Some(FORM)),
            (FORM, FORM, None, None),
        ] {
            let (mut record, observed) = hosts(form, daemon, gateway);
            assert_eq!(next(&record, &observed), expected, "{form} {daemon} {gateway:?}");
            if form == ACCESS {
                assert_eq!(sessions_not_kept(&record, &observed, &Policy::default()).is_empty(), expected.is_some());
            }
            assert_eq!(next(&record, &Observed { nodes: Default::default(), ..observed }), None, "a host is off");
            if let Some(form) = expected {
                record.apply(&Command::begin_format(form, pgstead_types::WallTime(0)).unwrap()).unwrap();
                assert_eq!(record.form, form);
            }
        }
    }

    #[test]
    fn a_request_waits_for_a_node_that_has_just_joined_and_holds_the_version_back() {
        let (record, mut observed) = hosts(REGIONS, FORM, None);
        observed.wall = pgstead_types::WallTime(0);
        assert!(!observed.awaits_new_node(&record));
        observed.nodes.clear();
        assert!(check(CONSOLE, "it", &record, &observed).is_err() && observed.awaits_new_node(&record));
        observed.wall = observed.wall.plus(std::time::Duration::from_secs(60));
        assert!(!observed.awaits_new_node(&record), "its daemon was never started");
    }

    #[test]
    fn a_refusal_names_the_host_and_the_remedy() {
        for (needed, (record, observed), expected) in [
            (SAFEGUARDS, hosts(0, SAFEGUARDS - 1, None), "; upgrade a first"),
            (CONSOLE, hosts(REGIONS, REGIONS, None), ", but a runs an older version of pgstead; upgrade it"),
            (CONSOLE, hosts(SESSIONS, CONSOLE, Some(SESSIONS)), "restart that gateway"),
            (CONSOLE, hosts(REGIONS, CONSOLE, None), "try again in a few seconds"),
        ] {
            let refused = check(needed, "it", &record, &observed).unwrap_err();
            assert!(refused.ends_with(expected), "{refused}");
        }
        let (record, mut observed) = hosts(REGIONS, FORM, Some(REGIONS));
        assert!(check_gateways(CONSOLE, "it", &record, &observed).unwrap_err().ends_with("the gateway on a first"));
        observed.nodes.clear();
        assert!(check(CONSOLE, "it", &record, &observed).unwrap_err().contains("a has not reported"));
    }

    #[test]
    fn the_switches_for_rebalancing_and_early_copies_wait_for_their_version() {
        let plain = || ClusterSpec::named("app");
        for (key, spec) in [
            ("rebalance", ClusterSpec { rebalance: Some(true), ..plain() }),
            ("early_copies", ClusterSpec { early_copies: false, ..plain() }),
        ] {
            let gate = |spec: &ClusterSpec, form| {
                let (record, observed) = hosts(form, form, None);
                spec.formats_needed().iter().try_for_each(|need| check(need.form, &need.what, &record, &observed))
            };
            assert!(gate(&spec, RIGHTS - 1).unwrap_err().starts_with(&format!("a spec with {key} needs")));
            assert_eq!((gate(&spec, RIGHTS), gate(&plain(), 0)), (Ok(()), Ok(())));
        }
    }
}
