//! Finds the replays whose cluster is gone. Their port stays open, because a restored cluster may take the name again.

use pgstead_types::network::replays::Replay;
use pgstead_types::record::Record;
use pgstead_types::{Finding, FindingCode};

pub fn replay_findings(record: &Record) -> Vec<Finding> {
    let finding = |(name, replay): (&String, &Replay)| {
        let text = format!(
            "the replay {name} follows cluster {}, which does not exist; run `pgstead replay remove {name}`, or name another cluster",
            replay.cluster
        );
        record
            .cluster_named(&replay.cluster)
            .is_none()
            .then(|| Finding::warning(FindingCode::ReplayWithoutCluster, text))
    };
    record.network.replays.iter().filter_map(finding).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_replay_of_a_missing_cluster_is_named() {
        let mut record = Record::default();
        let replay = Replay { cluster: "app".into(), port: 8080, backends: Default::default() };
        record.network.replays.insert("web".into(), replay);
        assert!(replay_findings(&record)[0].message.starts_with("the replay web follows cluster app, which"));
    }
}
