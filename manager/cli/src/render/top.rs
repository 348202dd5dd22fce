//! The tables of `pgstead top`.

use super::layout::{or_dash, table};
use pgstead_api::view::{LoadView, TopNodeView, TopView};

const FIGURES: [&str; 6] = ["cpu", "memory", "disk/s", "net/s", "sessions", "wait %"];

/// As short as top(1) prints a size, so that a row fits into 80 columns.
fn short(bytes: Option<u64>) -> String {
    or_dash(bytes.map(|bytes| {
        let units = [("T", 40), ("G", 30), ("M", 20), ("K", 10)];
        let (unit, shift) = units.into_iter().find(|(_, shift)| bytes >> *shift > 0).unwrap_or(("", 0u32));
        let count = bytes as f64 / (1u64 << shift) as f64;
        let decimals = usize::from(count < 100.0);
        format!("{count:.decimals$}").trim_end_matches(".0").to_string() + unit
    }))
}

fn cells(load: &LoadView) -> [String; 6] {
    [
        format!("{}/{}", or_dash(load.used_cpus.map(|cpus| format!("{:.2}", cpus.as_f64()))), load.reserved_cpus),
        format!("{}/{}", short(load.used_memory_bytes), short(Some(load.reserved_memory_bytes))),
        short(load.disk_bytes_per_second()),
        short(load.network_bytes_per_second),
        or_dash(load.sessions.map(|count| count.to_string())),
        load.wait_percents().map(|wait| or_dash(wait.map(|percent| percent.to_string()))).join("/"),
    ]
}

fn node_row(node: &TopNodeView) -> Vec<String> {
    let ([cpu, memory, rest @ ..], offered) = (cells(&node.load), node.capacity.as_ref());
    let cpu = format!("{cpu}/{}", or_dash(offered.map(|offered| offered.reservable_cpus.to_string())));
    let memory = format!("{memory}/{}", short(offered.map(|offered| offered.memory_bytes)));
    [node.name.clone(), cpu, memory].into_iter().chain(rest).collect()
}

pub fn top_clusters(view: &TopView, width: u16) -> String {
    let rows = view
        .clusters
        .iter()
        .map(|one| [one.name.clone(), one.project.clone()].into_iter().chain(cells(&one.load)).collect());
    page(view, &["cluster", "project"], rows.collect(), width)
}

pub fn top_members(view: &TopView, width: u16) -> String {
    let rows = view.clusters.iter().flat_map(|cluster| &cluster.members).map(|one| {
        let name = if one.leads { format!("{} (leader)", one.name) } else { one.name.clone() };
        [name, one.node.clone()].into_iter().chain(cells(&one.load)).collect()
    });
    page(view, &["member", "node"], rows.collect(), width)
}

fn page(view: &TopView, head: &[&str], rows: Vec<Vec<String>>, width: u16) -> String {
    let list = |head: &[&str], rows| table(&[head, &FIGURES[..]].concat(), rows, width);
    let mut parts = Vec::new();
    if !view.nodes.is_empty() {
        parts.push(list(&["node"], view.nodes.iter().map(node_row).collect()));
    }
    parts.push(if rows.is_empty() { "no clusters".to_string() } else { list(head, rows) });
    let mut notes = vec![
        "CPU and MEMORY are used/reserved, and for a node used/reserved/offered.".to_string(),
        format!("WAIT is for CPU/memory/disk. Averages over {} s; - is not measured.", view.window_seconds),
    ];
    for (noun, shown, all) in
        [("nodes", view.nodes.len(), view.nodes_matching), ("clusters", view.clusters.len(), view.clusters_matching)]
    {
        notes.extend((shown < all).then(|| format!("{shown} of {all} {noun}; --limit and --offset show the others.")));
    }
    parts.push(notes.join("\n"));
    parts.join("\n\n")
}

#[cfg(test)]
mod tests {
    use super::short;

    #[test]
    fn a_size_has_at_most_four_characters_before_its_unit() {
        let sizes = [None, Some(0), Some(1000), Some(1536), Some(200 << 20), Some(20 << 30)];
        assert_eq!(sizes.map(short), ["-", "0", "1000", "1.5K", "200M", "20G"]);
    }
}
