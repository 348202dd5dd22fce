//! The forecast of a lock-out, and the list of exposed secrets. Both are lines and not tables, so that their commands can be copied.

use pgstead_api::view::{ExposureView, LockOutCheckView};

pub fn lock_out_check(check: &LockOutCheckView) -> String {
    let name = &check.node.name;
    let mut lines = vec![match (&check.host, check.locked_out) {
        (_, true) => format!("{name} is locked out already."),
        (Some(host), false) => {
            format!("The lock-out of {name} at {host} is final. Every secret then counts as exposed.")
        }
        (None, false) => format!("{name} was removed before. Its lock-out marks every secret as exposed."),
    }];
    let outlook = |stops| if stops { "STOPS" } else { "continues" };
    lines.extend(check.clusters.iter().map(|one| format!("{} {}: {}", one.cluster, outlook(one.stops), one.message)));
    if !check.denied.is_empty() {
        lines.push(format!("Members, gateways and the API will refuse {}.", check.denied.join(", ")));
    }
    lines.extend(check.warnings.iter().map(|warning| format!("warning: {warning}")));
    lines.extend(check.refused.iter().map(|why| format!("refused: {why}")));
    lines.join("\n")
}

pub fn exposure(view: &ExposureView, _width: u16) -> String {
    if view.lock_outs.is_empty() {
        return "no node was locked out".to_string();
    }
    let mut lines: Vec<String> =
        view.lock_outs.iter().map(|one| format!("{} was locked out at {}.", one.node.name, one.at)).collect();
    if !view.denied.is_empty() {
        lines.push(format!("Denied until a node joins there: {}.", view.denied.join(", ")));
    }
    lines.push(match view.entries.is_empty() {
        true => "Nothing is left to change.".to_string(),
        false => "Still to do, in this order (`pgstead exposure list` shows it again):".to_string(),
    });
    for entry in &view.entries {
        lines.push(format!("\n{}: {}\n  {}", entry.id, entry.what, entry.remedy));
    }
    lines.join("\n")
}
