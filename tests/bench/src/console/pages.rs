//! Measures the size of each page with its assets, and the time that a node takes to answer it.

use super::https::Nodes;
use crate::figures::summary;
use crate::outage::CLUSTER;
use pgstead_types::Tick;
use std::collections::BTreeSet;

/// Each page is fetched this often from each of the three nodes. Two of them ask the controller.
const FETCHES: usize = 7;

pub async fn measure(nodes: &Nodes) -> anyhow::Result<()> {
    let general =
        ["/v1/status", "/ui", "/ui/clusters", "/ui/hosts", "/ui/hosts/n1", "/ui/backups", "/ui/events", "/ui/access"];
    let tabs = ["", "/queries", "/backups", "/logs", "/settings", "/events", "/connect"];
    let paths = general.map(String::from).into_iter().chain(tabs.map(|tab| format!("/ui/clusters/{CLUSTER}{tab}")));
    let mut connections = [nodes.connect(0).await?, nodes.connect(1).await?, nodes.connect(2).await?];
    println!("\n{:<28} {:>7} {:>12}  ms: median (lowest to highest)", "page", "kB", "with assets");
    for path in paths {
        let (mut page, mut times_ms) = (String::new(), Vec::new());
        for turn in 0..FETCHES * connections.len() {
            let began = Tick::now();
            page = connections[turn % 3].read(&path).await?;
            times_ms.push(Tick::now().since(began).as_secs_f64() * 1000.0);
        }
        let mut bytes = page.len();
        for asset in assets(&page) {
            bytes += connections[0].read(asset).await?.len();
        }
        let kilobytes = |bytes: usize| bytes as f64 / 1000.0;
        println!("{path:<28} {:>7.1} {:>12.1}  {}", kilobytes(page.len()), kilobytes(bytes), summary(&times_ms, 1));
    }
    Ok(())
}

/// The style sheets, scripts and icons that a page names.
fn assets(page: &str) -> BTreeSet<&str> {
    let is_asset =
        |value: &&str| value.starts_with("/ui/") && [".css", ".js", ".svg"].iter().any(|end| value.contains(end));
    page.split('"').filter(is_asset).collect()
}
