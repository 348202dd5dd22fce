//! Keeps a microVM from inflating its node's report, which also renews the leases of the node's other members.

use pgstead_types::report::{DataSeen, MemberReport, PostgresSeen};

/// A member with a thousand slots and a thousand roles stays below this.
const REPORT_BYTES_MAX: usize = 512 << 10;

/// Removes all that a guest has said from a report that is too large. The member then counts as unresponsive.
pub fn bound(report: &mut MemberReport) {
    let bytes = serde_json::to_vec(report).map_or(usize::MAX, |text| text.len());
    if bytes <= REPORT_BYTES_MAX {
        return;
    }
    let why = format!("its microVM's answers make a report of {bytes} bytes; expected at most {REPORT_BYTES_MAX}");
    if report.identity().is_none_or(|identity| identity.system_identifier.len() > 20) {
        report.data = DataSeen::Foreign { why: why.clone() };
    }
    if !matches!(report.postgres, PostgresSeen::Down { .. }) {
        report.postgres = PostgresSeen::Unresponsive { why };
    }
    report.kept = report.kept.iter().copied().take(2).collect();
    (report.settings, report.slots, report.objects, report.rest) = (None, None, None, None);
    (report.troubles, report.findings) = Default::default();
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_types::Finding;

    #[test]
    fn a_large_report_becomes_small_and_unresponsive() {
        let keys = serde_json::json!({
            "cluster": uuid::Uuid::nil(), "member": uuid::Uuid::nil(), "volume_present": true, "promised": 3,
            "data": DataSeen::Partial, "postgres": PostgresSeen::Starting, "restarts": 0,
        });
        let usual: MemberReport = serde_json::from_value(keys).unwrap();
        let mut report = usual.clone();
        bound(&mut report);
        assert_eq!(report, usual);
        report.findings.push(Finding::warning("client_rule".into(), "x".repeat(REPORT_BYTES_MAX)));
        report.kept = (0..200_000).collect();
        bound(&mut report);
        assert!(matches!(report.postgres, PostgresSeen::Unresponsive { .. }) && report.promised == usual.promised);
        assert!(serde_json::to_vec(&report).unwrap().len() < 2000);
    }
}
