//! Decides when a CA is rotated without a request, and raises the findings about the age of CAs.

use crate::pki::ca_dates::CaDates;
use crate::pki::summary::Summary;
use pgstead_api::certificates::CaStep;
use pgstead_types::record::Record;
use pgstead_types::trust::authority::{Authorities, RotationPhase};
use pgstead_types::{ClusterId, Finding, FindingCode, NodeId, WallTime};

const DAY_MS: i64 = 24 * 3600 * 1000;
/// A CA lasts 10 years, so its successor is announced after 8. Clients then have two years to get the bundle.
const ANNOUNCE_DAYS_LEFT: i64 = 730;
const WARN_DAYS_LEFT: i64 = 180;
/// A switch can lock out clients with an old file, so only a person switches earlier. After the expiry it locks out all.
const SWITCH_DAYS_LEFT: i64 = 30;
/// The CAs of pgstead 0.2.0 last until 2124.
const LIFE_DAYS_MAX: i64 = 20 * 365;

/// The deployment's CA, and those of the clusters that may need a step or a finding.
fn notable_cas<'a>(
    record: &'a Record,
    dates: &CaDates,
    now: WallTime,
) -> impl Iterator<Item = (Option<ClusterId>, Authorities<'a>)> {
    let clusters = dates.notable(record, |valid| {
        days(now, valid.end) < ANNOUNCE_DAYS_LEFT || days(valid.start, valid.end) > LIFE_DAYS_MAX
    });
    let owners = [None].into_iter().chain(clusters.into_iter().map(Some));
    owners.filter_map(|cluster| Some((cluster, record.authorities_of(cluster)?)))
}

fn days(from: WallTime, until: WallTime) -> i64 {
    until.0.saturating_sub(from.0).div_euclid(DAY_MS)
}

pub fn decide_due_steps(record: &Record, dates: &CaDates, now: WallTime) -> Vec<(Option<ClusterId>, CaStep)> {
    let possible = notable_cas(record, dates, now).filter(|(cluster, _)| record.check_can_rotate(*cluster).is_ok());
    possible.filter_map(|(cluster, held)| Some((cluster, decide_step(held, now)?))).collect()
}

fn decide_step(held: Authorities<'_>, now: WallTime) -> Option<CaStep> {
    let days_left = |pem: &str| Summary::of_pem(pem).map(|ca| days(now, ca.not_after));
    let left = days_left(held.oldest().cert_pem)?;
    let Some(rotation) = held.rotation() else { return (left < ANNOUNCE_DAYS_LEFT).then_some(CaStep::Rotate) };
    let next_is_old = days_left(&rotation.next_cert_pem)? < ANNOUNCE_DAYS_LEFT;
    match rotation.phase {
        RotationPhase::Announced => {
            // A person who has just switched back gets a day to repair the clients.
            let has_rested = days(rotation.since, now) >= 1 || left < 1;
            (left < SWITCH_DAYS_LEFT && has_rested).then_some(CaStep::Switch)
        }
        // The next rotation can begin only when this one has ended.
        RotationPhase::Switched => (left < 0 || next_is_old).then_some(CaStep::Retire),
    }
}

/// A finding about the deployment's CA is shown with the node `controller`.
pub fn findings(record: &Record, dates: &CaDates, controller: NodeId, now: WallTime) -> Vec<Finding> {
    let each = notable_cas(record, dates, now).filter_map(|(cluster, held)| {
        let finding = find(record, cluster, held, now)?;
        Some(match cluster {
            Some(cluster) => finding.on_cluster(cluster),
            None => finding.on_node(controller),
        })
    });
    each.collect()
}

fn find(record: &Record, cluster: Option<ClusterId>, held: Authorities<'_>, now: WallTime) -> Option<Finding> {
    let signer = Summary::of_pem(held.signer().cert_pem)?;
    let (ca, until) = (record.describe_ca(cluster), signer.not_after);
    let command = |verb: &str| record.ca_command(cluster, verb);
    let (left, status) = (days(now, until), command("status"));
    if left < 0 {
        let text =
            format!("{ca} expired at {until}, so clients refuse its certificates; `{status}` shows the next step");
        return Some(Finding::error(FindingCode::CaExpired, text));
    }
    if left < WARN_DAYS_LEFT {
        let text = format!(
            "{ca} expires at {until}, and pgstead switches to its successor {SWITCH_DAYS_LEFT} days before; give every \
             client the bundle from `{status} --pem` before that"
        );
        return Some(Finding::warning(FindingCode::CaExpiring, text));
    }
    let text = match held.rotation().map(|rotation| rotation.phase) {
        Some(RotationPhase::Announced) => {
            format!(
                "{ca} has a successor; give every client the bundle from `{status} --pem`, then run `{}`",
                command("switch")
            )
        }
        Some(RotationPhase::Switched) => {
            format!("{ca} is switched, and the old CA is still trusted; finish with `{}`", command("retire"))
        }
        None if days(signer.not_before, until) > LIFE_DAYS_MAX && record.check_can_rotate(cluster).is_ok() => {
            let text = format!(
                "{ca} is from an older pgstead, and the certificates that it signed then are valid until 2124; rotate \
                 it once with `{}`",
                command("rotate")
            );
            return Some(Finding::info(FindingCode::CaOfOlderBuild, text));
        }
        None => return None,
    };
    Some(Finding::info(FindingCode::CaRotating, text))
}

#[cfg(test)]
mod tests {
    use super::super::testing::{MADE, announce_at, app, record, step};
    use super::*;
    use pgstead_types::trust::authority::RotationStep;

    fn day(count: i64) -> WallTime {
        WallTime(MADE.0 + count * DAY_MS)
    }

    fn due(record: &Record, count: i64) -> Option<CaStep> {
        decide_due_steps(record, &CaDates::default(), day(count))
            .into_iter()
            .find(|(cluster, _)| cluster.is_none())
            .map(|(_, step)| step)
    }

    fn codes(record: &Record, count: i64) -> Vec<String> {
        let all = findings(record, &CaDates::default(), NodeId::default(), day(count));
        all.into_iter().filter(|finding| finding.cluster.is_none()).map(|finding| finding.code.to_string()).collect()
    }

    #[test]
    fn a_ca_that_no_person_rotates_is_replaced_before_it_expires() {
        let mut record = record();
        assert_eq!((due(&record, 8 * 365), codes(&record, 8 * 365)), (None, Vec::new()));
        let both = [(None, CaStep::Rotate), (Some(app(&record)), CaStep::Rotate)];
        assert_eq!(decide_due_steps(&record, &CaDates::default(), day(2924)), both);

        announce_at(&mut record, None, day(2924));
        assert_eq!(codes(&record, 2925), ["ca_rotating"]);
        assert_eq!(codes(&record, 3600), ["ca_expiring"]);
        assert_eq!(codes(&record, 3654), ["ca_expired"]);
        assert_eq!((due(&record, 3623), due(&record, 3624)), (None, Some(CaStep::Switch)));

        step(&mut record, None, RotationStep::Switch, day(3624));
        step(&mut record, None, RotationStep::Back, day(3630));
        assert_eq!((due(&record, 3630), due(&record, 3631)), (None, Some(CaStep::Switch)));

        step(&mut record, None, RotationStep::Switch, day(3631));
        assert_eq!((due(&record, 3653), due(&record, 3654)), (None, Some(CaStep::Retire)));
        step(&mut record, None, RotationStep::Retire, day(3654));
        assert_eq!((due(&record, 3655), codes(&record, 3655)), (None, Vec::new()));
    }

    #[test]
    fn a_ca_of_an_older_build_asks_for_one_rotation_when_that_is_possible() {
        let mut record = record();
        let mut params = rcgen::CertificateParams::new(Vec::new()).unwrap();
        (params.not_before, params.not_after) = (rcgen::date_time_ymd(2024, 1, 1), rcgen::date_time_ymd(2124, 1, 1));
        let old = params.self_signed(&pgstead_tls::generate_key().unwrap()).unwrap().pem();
        record.deployment.as_mut().unwrap().ca_cert_pem = old;
        assert_eq!((due(&record, 0), codes(&record, 0)), (None, vec!["ca_of_older_build".to_string()]));
        record.trust.keys_enforced = false;
        assert!(codes(&record, 0).is_empty());
    }
}
