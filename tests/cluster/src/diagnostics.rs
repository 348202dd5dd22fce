//! Shortens what a failed test prints about its clusters.

/// Summarizes a cluster and its members in a few lines, for CI output that keeps only the start of a message.
pub fn in_short(name: &str, show: &str) -> String {
    let Ok(view) = serde_json::from_str::<serde_json::Value>(show) else { return String::new() };
    let mut text = format!("--- in short: {name}, epoch {}, {}: {}\n", view["epoch"], view["phase"], view["findings"]);
    for member in view["members"].as_array().into_iter().flatten() {
        let observed = &member["observed"];
        text.push_str(&format!(
            "{} on {}, {}: {}, {}, working {}, findings {}\n",
            member["name"],
            member["node"]["name"],
            member["role"],
            observed["state"],
            observed["why"],
            observed["working"],
            observed["findings"]
        ));
    }
    text
}
