//! A CA with its rotation, and a user's own certificate.

use super::layout::{pairs, table, words};
use pgstead_api::view::{AuthorityView, CaPhase, CaView, CaWaitView, CertificateView, DistrustView};

pub fn ca(view: &CaView, width: u16) -> String {
    let of = view.cluster.as_ref().map_or_else(|| "the deployment".to_string(), |one| format!("cluster {}", one.name));
    let since = view.phase_began_at.as_ref().map_or_else(String::new, |at| format!(" since {at}"));
    let mut rows = vec![("CA of", of), ("phase", format!("{}{since}", words(&view.phase)))];
    let labels: &[&str] = if view.phase == CaPhase::Steady { &["CA"] } else { &["old CA", "new CA"] };
    rows.extend(labels.iter().copied().zip(view.authorities.iter().map(authority)));
    match view.waiting_for.as_deref() {
        None => rows.push(("waiting for", "unknown, because the controller did not answer".to_string())),
        Some([]) => {}
        Some(all) => rows.push(("waiting for", all.iter().map(behind).collect::<Vec<_>>().join(", "))),
    }
    let mut parts = vec![pairs(rows, width)];
    if !view.distrusting.is_empty() {
        let row = |one: &DistrustView| vec![one.address.clone(), one.last_at.clone(), one.node.name.clone()];
        let list = table(&["address", "last refusal", "gateway"], view.distrusting.iter().map(row).collect(), width);
        parts.push(format!("These clients refused a gateway's certificate:\n{list}"));
    }
    parts.extend(next_step(view));
    parts.join("\n\n")
}

fn authority(one: &AuthorityView) -> String {
    let signs = if one.signs { "signs; " } else { "" };
    format!("{signs}{}; valid until {}; SHA-256 {}", one.subject, one.not_after, one.sha256)
}

fn behind(one: &CaWaitView) -> String {
    format!("{} ({}{})", one.node.name, one.parts.join(", "), if one.reachable { "" } else { "; unreachable" })
}

fn next_step(view: &CaView) -> Option<String> {
    let of = view.cluster.as_ref().map_or_else(String::new, |one| format!(" --cluster {}", one.name));
    let spread = match view.cluster {
        Some(_) => format!("Give every client the bundle: pgstead ca status{of} --pem > ca.pem"),
        None => "Use every profile once, so that it learns the new CA. Other clients need: pgstead ca status --pem \
                 > pgstead-ca.pem"
            .to_string(),
    };
    match view.phase {
        CaPhase::Steady => None,
        CaPhase::Announced => Some(format!("{spread}\nThen let the new CA sign: pgstead ca switch{of}")),
        CaPhase::Switched => Some(format!(
            "If clients fail, undo the switch: pgstead ca back{of}\nOtherwise finish: pgstead ca retire{of}"
        )),
    }
}

pub fn certificate(view: &CertificateView, width: u16) -> String {
    let unnamed = view.without_sni.then(|| "clients that send no server name".to_string());
    let presented: Vec<String> = view.presented_for.iter().cloned().chain(unnamed).collect();
    let rows = vec![
        ("subject", view.subject.clone()),
        ("issuer", view.issuer.clone()),
        ("names", view.names.join(", ")),
        ("presented for", if view.presented_for.is_empty() { "no name".to_string() } else { presented.join(", ") }),
        ("valid", format!("{} to {}", view.not_before, view.not_after)),
        ("SHA-256", view.sha256.clone()),
    ];
    pairs(rows, width)
}
