//! The part of a report that comes from the API. Every node answers these reads without a quorum, and none of them wakes a cluster.
//! The answers are kept as they come, so a report of a newer or older deployment loses no field.

use super::archive::Archive;
use super::redact;
use pgstead_api::client::{Client, Profile};
use pgstead_api::percent::encode;
use pgstead_cli::GlobalArgs;
use pgstead_types::Tick;
use serde_json::Value;
use std::time::Duration;

const CLUSTERS_MAX: usize = 20;
/// For all reads together. Each silent node can cost a read its whole timeout.
const PATIENCE: Duration = Duration::from_secs(180);
const READS: [&str; 15] = [
    "findings?limit=1000",
    "events?last=1000",
    "nodes?limit=1000",
    "edges?limit=1000",
    "clusters?limit=1000",
    "operations?limit=1000",
    "volumes?limit=1000",
    "snapshots?limit=1000",
    "links?limit=1000",
    "repositories",
    "keepers",
    "network",
    "mesh",
    "balancer",
    "top",
];

struct Reader<'a> {
    archive: &'a mut Archive,
    client: Client,
    until: Tick,
}

pub async fn collect(archive: &mut Archive, global: &GlobalArgs, clusters: &[String]) {
    let client = match client(global) {
        Ok(client) => client,
        Err(error) => return archive.lacks("the deployment's state", &error),
    };
    let mut reader = Reader { archive, client, until: Tick::now() + PATIENCE };
    let Some(status) = reader.read("the deployment's state", "status").await else { return };
    reader.archive.add_json("deployment/status.json", &status);
    if status["observed_at"].is_null() {
        reader
            .archive
            .lacks("the nodes' observations", &"no controller answers, so the state comes from one node's record");
    }
    for read in READS {
        let file = format!("deployment/{}.json", read.split('?').next().unwrap_or(read));
        if let Some(answer) = reader.read(&file, read).await {
            reader.archive.add_json(&file, &answer);
        }
    }
    let worst: Vec<String> = items(&status["clusters"]).iter().take(CLUSTERS_MAX).map(name_of).collect();
    if clusters.is_empty() && items(&status["clusters"]).len() > CLUSTERS_MAX {
        reader
            .archive
            .lacks("further clusters", &format!("it has the {CLUSTERS_MAX} worst; choose others with --cluster"));
    }
    for cluster in if clusters.is_empty() { &worst[..] } else { clusters } {
        reader.add_cluster(&encode(cluster)).await;
    }
}

fn client(global: &GlobalArgs) -> anyhow::Result<Client> {
    let profile = Profile::load(&Profile::path(global.profile.as_deref())?)?;
    Ok(Client::new(&global.with_servers(&profile))?)
}

impl Reader<'_> {
    async fn read(&mut self, what: &str, path: &str) -> Option<Value> {
        let path = format!("/v1/{path}");
        let left = self.until.since(Tick::now());
        let why = match tokio::time::timeout(left, self.client.document(&path)).await {
            Ok(Ok(answer)) => return Some(answer),
            Ok(Err(error)) => error.to_string(),
            Err(_) => format!("the deployment has not answered everything within {} s", PATIENCE.as_secs()),
        };
        self.archive.lacks(what, &why);
        None
    }

    /// The cluster's view has its spec.
    async fn add_cluster(&mut self, cluster: &str) {
        let Some(view) = self.read(&format!("cluster {cluster}"), &format!("clusters/{cluster}")).await else { return };
        let folder = format!("clusters/{}", encode(&name_of(&view)));
        self.archive.add_json(&format!("{folder}/cluster.json"), &view);
        for member in items(&view["members"]) {
            let member = encode(&name_of(member));
            let file = format!("{folder}/{member}.log");
            let Some(log) = self.read(&file, &format!("clusters/{cluster}/logs?tail=1000&member={member}")).await
            else {
                continue;
            };
            let lines: Vec<_> = items(&log["lines"])
                .iter()
                .map(|line| (line["severity"].as_str(), line["text"].as_str().unwrap_or_default()))
                .collect();
            self.archive.add_text(&file, &redact::server_log(&lines));
            if log["copy"] == true {
                self.archive
                    .lacks(&format!("the end of {file}"), &"its node does not answer, so the lines come from a copy");
            }
        }
    }
}

fn items(list: &Value) -> &[Value] {
    list.as_array().map_or(&[], Vec::as_slice)
}

fn name_of(item: &Value) -> String {
    item["name"].as_str().unwrap_or_default().to_string()
}
