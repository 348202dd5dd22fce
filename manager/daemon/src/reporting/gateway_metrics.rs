//! The metrics of this node's gateway. Each process has its own series, because a sum would fall when an earlier process exits.

use pgstead_gateway::processes::Slot;
use pgstead_types::record::Record;
use pgstead_types::routes::session_list::SessionCounters;
use pgstead_types::{ClusterId, NodeId};
use std::collections::BTreeMap;
use std::fmt::Write;

/// The further labels and the value of each series, for one cluster at one process.
type Series = fn(&SessionCounters) -> Vec<(String, u64)>;

const FAMILIES: [(&str, &str, Series); 9] = [
    ("pgstead_gateway_clients", "Open client sessions.", |of| single(of.clients)),
    ("pgstead_gateway_pooled_backends", "Open backends of the pools.", |of| single(of.pooled_backends)),
    ("pgstead_gateway_moves_total", "Sessions that went on with another backend.", |of| single(of.moves)),
    ("pgstead_gateway_ends_total", "Sessions that ended because they could not move.", |of| by_reason(&of.ends)),
    ("pgstead_gateway_pins_total", "Pooled sessions that kept their backend.", |of| by_reason(&of.pins)),
    ("pgstead_gateway_waits_total", "Requests that the gateway held.", |of| by_reason(&of.waits)),
    ("pgstead_gateway_pool_timeouts_total", "Requests that failed after pool_wait.", |of| single(of.pool_timeouts)),
    ("pgstead_gateway_forwarded_writes_total", "Writes that went from the read-only port to the leader.", |of| {
        single(of.forwarded_writes)
    }),
    ("pgstead_gateway_breakers_opened_total", "Times that failed connects took a member out of use.", |of| {
        single(of.breakers_opened)
    }),
];

fn single(value: u64) -> Vec<(String, u64)> {
    vec![(String::new(), value)]
}

fn by_reason(counts: &BTreeMap<impl serde::Serialize, u64>) -> Vec<(String, u64)> {
    // A reason's JSON is its code in quotes.
    let label = |reason| format!(",reason={}", serde_json::to_string(reason).unwrap_or_default());
    counts.iter().map(|(reason, count)| (label(reason), *count)).collect()
}

pub fn render(record: &Record, node: NodeId, processes: &[(Slot, BTreeMap<ClusterId, SessionCounters>)]) -> String {
    let mut text = String::new();
    for (name, help, series) in FAMILIES {
        let mut lines = String::new();
        for (slot, clusters) in processes {
            for (id, counters) in clusters {
                let Some(cluster) = record.clusters.get(id).filter(|cluster| !cluster.is_drill()) else { continue };
                let labels = format!("node=\"{node}\",cluster=\"{}\",process=\"{slot}\"", cluster.spec.name);
                for (further, value) in series(counters) {
                    let _ = writeln!(lines, "{name}{{{labels}{further}}} {value}");
                }
            }
        }
        if !lines.is_empty() {
            let kind = if name.ends_with("_total") { "counter" } else { "gauge" };
            let _ = write!(text, "# HELP {name} {help}\n# TYPE {name} {kind}\n{lines}");
        }
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_api::fake;
    use pgstead_types::routes::session_list::Obstacle;

    #[test]
    fn each_process_and_reason_has_its_series_and_each_metric_is_in_the_manual() {
        let counters = SessionCounters { ends: [(Obstacle::AdvisoryLocks, 2)].into(), ..SessionCounters::default() };
        let clusters = BTreeMap::from([(fake::APP, counters.clone()), (ClusterId::from_u128(4711), counters)]);
        let processes: Vec<_> = Slot::all().take(2).map(|slot| (slot, clusters.clone())).collect();
        let text = render(&fake::record(), fake::node(1), &processes);
        let ends: Vec<&str> = text.lines().filter(|line| line.starts_with("pgstead_gateway_ends_total")).collect();
        assert_eq!(ends.len(), 2, "{text}");
        assert!(ends[1].ends_with(r#"cluster="app",process="1",reason="advisory_locks"} 2"#), "{text}");
        assert!(text.contains("# TYPE pgstead_gateway_ends_total counter") && !text.contains("pins_total"), "{text}");
        let manual = include_str!("../../../../docs/reference/metrics.md");
        for (name, ..) in FAMILIES {
            assert!(manual.contains(&format!("| `{name}` |")), "{name}");
        }
    }
}
