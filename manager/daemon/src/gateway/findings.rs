//! Turns the statuses of this node's gateway processes into findings. Pure.

use super::table::{Known, ProcessTable};
use pgstead_gateway::processes::{CodeAtLimit, HiddenState, Stage};
use pgstead_types::{Finding, FindingCode, NodeId};
use std::collections::BTreeSet;

pub fn of_processes(table: &ProcessTable, node: NodeId) -> Vec<Finding> {
    // Several processes may report the same pool or database.
    let mut findings = BTreeSet::new();
    let errors = table.serving().and_then(|(_, known)| known.status.as_ref()).map(|status| &status.errors);
    for error in errors.into_iter().flatten() {
        let text = format!(
            "the gateway cannot listen on {}: {}; free the port, and the gateway retries automatically",
            error.address, error.why
        );
        let port = error.address.rsplit_once(':').and_then(|(_, port)| port.parse().ok());
        findings.insert(Finding { port, ..Finding::error(FindingCode::PortTaken, text) });
    }
    findings.extend(
        table.dns().and_then(|dns| dns.problem()).map(|text| Finding::warning(FindingCode::DnsNotServed, text)),
    );
    findings.extend(table.in_stage(Stage::Retired).map(|(process, known)| retiring(process.pid, known)));
    for status in table.0.values().filter_map(|known| known.status.as_ref()) {
        findings.extend(status.hidden_state.iter().map(hidden_state));
        findings.extend(status.computed_names.iter().map(computed_names));
        findings.extend(status.keyed_by_backend.iter().map(keyed_by_backend));
    }
    findings.into_iter().map(|finding| finding.on_node(node)).collect()
}

fn retiring(pid: i32, known: &Known) -> Finding {
    let text = format!("an earlier gateway process (pid {pid}) serves its clients until they disconnect");
    match known.status.as_ref().and_then(|status| status.errors.first()) {
        None => Finding::info(FindingCode::GatewayRetiring, text),
        Some(error) => {
            let text = format!("{text}, but it cannot use the routes: {}. End that process", error.why);
            Finding::warning(FindingCode::GatewayRetiring, text)
        }
    }
}

fn hidden_state(HiddenState { cluster, role, database }: &HiddenState) -> Finding {
    let text = format!(
        "a pooled backend of role {role:?} in database {database:?} had session state that no statement explained, and another \
         client may have seen it. The gateway now checks this pool after every transaction, which is slower. Look for dynamic SQL \
         that runs SET or takes locks, or give the role pool = \"session\""
    );
    Finding::warning(FindingCode::HiddenSessionState, text).on_cluster(*cluster)
}

fn computed_names(CodeAtLimit { cluster, database, routines }: &CodeAtLimit) -> Finding {
    let text = format!(
        "routines of database {database:?} set custom settings under computed names ({}), so its sessions end at a switchover. \
         List those names in gateway.custom_settings",
        routines.join(", ").escape_debug()
    );
    Finding::warning(FindingCode::ComputedSettingNames, text).on_cluster(*cluster)
}

fn keyed_by_backend(CodeAtLimit { cluster, database, routines }: &CodeAtLimit) -> Finding {
    let text = format!(
        "code in database {database:?} uses pg_backend_pid() ({}), and pooled clients share backends. Data that it keeps under \
         that id reaches other clients; use a custom setting instead, or give the role pool = \"session\"",
        routines.join(", ").escape_debug()
    );
    Finding::warning(FindingCode::KeyedByBackend, text).on_cluster(*cluster)
}

#[cfg(test)]
mod tests {
    use super::super::table::tests::{known, table};
    use super::*;
    use pgstead_gateway::processes::{AddressError, Status};
    use pgstead_types::{ClusterId, Severity};

    #[test]
    fn each_problem_is_named_once_and_only_the_serving_process_lacks_ports() {
        let cluster = ClusterId::from_u128(1);
        let troubled = |status: &mut Status| {
            status.errors.push(AddressError { address: "a:1".into(), why: "no".into() });
            status.hidden_state.push(HiddenState { cluster, role: "web".into(), database: "app".into() });
            status.computed_names.push(CodeAtLimit { cluster, database: "app".into(), routines: vec!["f".into()] });
            status.keyed_by_backend.clone_from(&status.computed_names);
        };
        let all = [known(Stage::Retired, |_| {}), known(Stage::Retired, troubled), known(Stage::Serving, troubled)];
        let findings = of_processes(&table(all), NodeId::from_u128(1));
        let seen: Vec<_> = findings.iter().map(|one| (one.severity, one.code.as_str(), one.cluster)).collect();
        let expected = [
            (Severity::Info, "gateway_retiring", None),
            (Severity::Warning, "computed_setting_names", Some(cluster)),
            (Severity::Warning, "gateway_retiring", None),
            (Severity::Warning, "hidden_session_state", Some(cluster)),
            (Severity::Warning, "keyed_by_backend", Some(cluster)),
            (Severity::Error, "port_taken", None),
        ];
        assert_eq!(seen, expected);
    }
}
