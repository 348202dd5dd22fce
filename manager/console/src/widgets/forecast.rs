//! What the loss of a host, a zone or a region would mean now.

use super::states::{Tone, badge};
use super::units;
use maud::{Markup, html};
use pgstead_api::view::{ForecastView, Impact};

/// A forecast in one or two words, and one short sentence.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Forecast {
    pub(crate) tone: Tone,
    pub(crate) word: &'static str,
    pub(crate) text: String,
}

impl Forecast {
    pub(crate) fn new(view: &ForecastView) -> Self {
        let (tone, word) = match (impact_word(view.impact), view.loses_quorum) {
            // Writes go on, but the next fault could not be repaired.
            ((Tone::Good, _), Some(true)) => (Tone::Warn, "No quorum"),
            ((Tone::Good, _), None) => (Tone::Unknown, "Unknown"),
            (judged, _) => judged,
        };
        let mut text = sentence(view);
        if view.loses_quorum == Some(true) && view.impact < Impact::Unknown {
            text.push_str(" No failover could follow.");
        }
        Self { tone, word, text }
    }

    pub(crate) fn badge(&self) -> Markup {
        badge(self.tone, self.word)
    }

    /// The word above the sentence. The element around it must have the tone's class.
    pub(crate) fn block(&self) -> Markup {
        html! { b.forecast { (self.tone.icon()) (self.word) } (self.text) }
    }
}

fn impact_word(impact: Impact) -> (Tone, &'static str) {
    match impact {
        Impact::Nothing => (Tone::Good, "No effect"),
        Impact::Failover => (Tone::Good, "Failover"),
        Impact::FewerCopies => (Tone::Warn, "Fewer copies"),
        Impact::Unknown => (Tone::Unknown, "Unknown"),
        Impact::WritesWait => (Tone::Warn, "Writes wait"),
        Impact::DataLoss => (Tone::Bad, "Data loss"),
    }
}

pub(crate) fn impact_badge(impact: Impact) -> Markup {
    let (tone, word) = impact_word(impact);
    badge(tone, word)
}

/// Shorter than the API's own sentence, because the word above it says half.
fn sentence(view: &ForecastView) -> String {
    let worst: Vec<_> = view.clusters.iter().filter(|cluster| cluster.impact == view.impact).collect();
    let names: Vec<&str> = worst.iter().map(|cluster| cluster.name.as_str()).collect();
    // The list is cut. If it holds only the worst impact, the number of clusters with that impact is not known.
    let is_cut = worst.len() == view.clusters.len() && view.clusters_affected as usize > worst.len();
    let names = match names.first() {
        Some(first) if is_cut => format!("{first} and others"),
        _ => units::names(&names, names.len() as u64, 2),
    };
    let at_risk: Option<Vec<u64>> = worst.iter().map(|cluster| cluster.at_risk_bytes).collect();
    match (view.impact, at_risk.as_deref()) {
        (Impact::Nothing, _) => "Writes go on.".to_string(),
        (Impact::Unknown, _) if names.is_empty() => "Nothing is observed.".to_string(),
        _ if names.is_empty() => view.text.clone(),
        (Impact::Failover, _) => format!("For {names}; no commit is lost."),
        (Impact::FewerCopies, _) => format!("For {names}, after a pause."),
        (Impact::Unknown, _) => format!("No forecast for {names}."),
        (Impact::WritesWait, _) => format!("{names} would take no writes."),
        (Impact::DataLoss, Some([size])) if *size > 0 => {
            format!("{names} could lose {} of WAL.", units::bytes(*size).replace(' ', "\u{a0}"))
        }
        (Impact::DataLoss, _) if worst.iter().all(|cluster| cluster.at_risk_bytes.is_none()) => {
            format!("{names} would have no standby to take over.")
        }
        (Impact::DataLoss, _) => format!("{names} could lose commits."),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use pgstead_api::view::AffectedClusterView;
    use pgstead_types::ClusterId;

    fn forecast(impact: Impact, names: &[&str], affected: u32, loses_quorum: Option<bool>) -> Forecast {
        let cluster = |name: &&str| AffectedClusterView {
            id: ClusterId::from_u128(1),
            name: name.to_string(),
            impact,
            effect: None,
            at_risk_bytes: Some(2048),
        };
        let clusters = names.iter().map(cluster).collect();
        Forecast::new(&ForecastView {
            impact,
            text: String::new(),
            loses_quorum,
            clusters_affected: affected,
            clusters,
        })
    }

    #[test]
    fn a_loss_is_green_only_if_the_quorum_is_known_to_survive() {
        let tones = [Some(false), Some(true), None].map(|loses| forecast(Impact::Nothing, &[], 0, loses).tone);
        assert_eq!(tones, [Tone::Good, Tone::Warn, Tone::Unknown]);
    }

    #[test]
    fn a_sentence_claims_no_number_that_the_answer_lacks() {
        let text = |impact, names, affected| forecast(impact, names, affected, Some(false)).text;
        assert_eq!(text(Impact::Failover, &["a", "b"], 2), "For a and b; no commit is lost.");
        assert_eq!(text(Impact::WritesWait, &["a", "b", "c", "d", "e"], 40), "a and others would take no writes.");
        assert_eq!(text(Impact::DataLoss, &["a"], 1), "a could lose 2\u{a0}KiB of WAL.");
        assert_eq!(text(Impact::DataLoss, &["a", "b"], 2), "a and b could lose commits.");
    }
}
