//! Checks a change of a cluster's runtime or image before it is recorded: the hosts, the software in use, collations, and connections.

use super::node_backend::{NodeBackend, earlier_version};
use crate::error_chain::chain;
use crate::network::calls::{Call, FOR_OPERATOR};
use crate::runtimes::collation_libraries;
use pgstead_api::backend::{Rejected, RuntimeConsent};
use pgstead_replication::instance::{Dependencies, Outgoing};
use pgstead_types::images::{CollationLibraries, Image};
use pgstead_types::record::ClusterRecord;
use pgstead_types::server_address::HostPort;
use pgstead_types::software::SoftwareUsed;
use pgstead_types::spec::{ClusterSpec, Destination, DestinationHost};
use pgstead_types::{Epoch, MemberId};
use serde::{Deserialize, Serialize};

pub const ASK: Call<Question, Answer> = Call::new("/internal/runtime-change", FOR_OPERATOR);
/// The most indexes or connections that a refusal names.
const NAMED_MAX: usize = 8;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Question {
    member: MemberId,
    major: u16,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Answer {
    used: SoftwareUsed,
    dependencies: Dependencies,
    running: CollationLibraries,
    /// Those of the host's packages, if it has the version.
    of_host: Option<CollationLibraries>,
}

fn conflict(why: String) -> Rejected {
    Rejected::Conflict { why }
}

impl NodeBackend {
    pub(crate) async fn check_runtime_change(
        &self,
        cluster: &ClusterRecord,
        spec: &ClusterSpec,
        consent: RuntimeConsent,
    ) -> Result<(), Rejected> {
        if spec.environment() == cluster.spec.environment() {
            return Ok(());
        }
        // The record refuses this change, and gives the reason that matters.
        if spec.is_in_vm() != cluster.spec.is_in_vm() {
            return Ok(());
        }
        let record = self.consensus.record();
        record.check_not_upgrading(cluster.id)?;
        record.check_image(spec, Some(cluster.postgres_major))?;
        self.check_hosts_run(cluster, spec)?;
        let answer = match self.ask_leader_about_runtime(cluster).await {
            Ok(answer) => answer,
            // A cluster that does not run with its image must be able to get another one.
            Err(_) if cluster.begins() || (consent.collation_change && consent.cut_connections) => return Ok(()),
            Err(why) => {
                return Err(conflict(format!(
                    "the change cannot be checked without a running leader ({why}); try again, or skip the checks with \
                     --allow-collation-change and --allow-cut-connections"
                )));
            }
        };
        if spec.image != cluster.spec.image {
            self.check_hosts_have(cluster, spec, &SoftwareUsed::of_new(spec).and(&answer.used))?;
        }
        let next = record.image_of(spec).map(|image| &image.collation_libraries).or(answer.of_host.as_ref());
        if let Some(why) = next.and_then(|next| collation_refusal(&answer, next)).filter(|_| !consent.collation_change)
        {
            return Err(conflict(why));
        }
        let is_filtered_anew = spec.is_isolated() && !cluster.spec.is_isolated() && !consent.cut_connections;
        connection_refusal(&answer.dependencies, spec).filter(|_| is_filtered_anew).map(conflict).map_or(Ok(()), Err)
    }

    /// Refuses unless each member's host can run the spec now, so that no restart waits for an image.
    pub(crate) fn check_hosts_run(&self, cluster: &ClusterRecord, spec: &ClusterSpec) -> Result<(), Rejected> {
        let (record, view) = (self.consensus.record(), self.controller.view().ok_or(Rejected::NotController)?);
        let (image, major) = (record.image_of(spec), cluster.postgres_major);
        for node in cluster.members.values().filter_map(|member| record.nodes.get(&member.node)) {
            let software = view.observed.nodes.get(&node.id).and_then(|seen| seen.report.software.as_ref());
            let why = match software.and_then(|software| software.containers.as_ref()) {
                _ if image.is_none() && !node.postgres_majors.contains(&major) => {
                    Some(format!("it has no Postgres {major}; install that first"))
                }
                _ if !spec.is_isolated() => None,
                None => Some("it has not reported yet; try again, or replace its member".to_string()),
                Some(containers) => containers.refusal_of(image).or_else(|| {
                    let Image { name, .. } = image.filter(|image| !containers.images.contains(&image.digest))?;
                    Some(format!("image {name} has not reached it yet; `pgstead image list` shows when it has"))
                }),
            };
            if let Some(why) = why {
                return Err(conflict(format!("{} cannot run {}: {why}", node.name, spec.environment())));
            }
        }
        Ok(())
    }

    async fn ask_leader_about_runtime(&self, cluster: &ClusterRecord) -> Result<Answer, Rejected> {
        let asked = cluster.leader().or(cluster.head()).ok_or_else(|| conflict("there is none".to_string()))?;
        let question = Question { member: asked.id, major: cluster.postgres_major };
        if asked.node == self.consensus.node() {
            return self.answer_about_runtime(question).await.map_err(conflict);
        }
        self.ask_node(asked.node, ASK, &question).await?.ok_or_else(earlier_version)
    }

    pub async fn answer_about_runtime(&self, question: Question) -> Result<Answer, String> {
        let instance = self.instances.get(question.member)?;
        let of_host = match self.runtimes.programs_for_checks(None, question.major) {
            Ok(programs) => Some(collation_libraries::observe(&programs).await),
            Err(_) => None,
        };
        Ok(Answer {
            used: instance.software_used(Epoch::default()).await.map_err(|error| chain(&error))?,
            dependencies: instance.dependencies().await.map_err(|error| chain(&error))?,
            running: collation_libraries::observe(&instance.config().programs()).await,
            of_host,
        })
    }
}

fn listed(names: &[impl AsRef<str>], unknown_databases: usize) -> String {
    let mut shown: Vec<String> =
        names.iter().take(NAMED_MAX).map(|name| name.as_ref().chars().take(100).collect()).collect();
    shown.extend((names.len() > NAMED_MAX).then(|| "and more".to_string()));
    shown
        .extend((unknown_databases > 0).then(|| format!("those of {unknown_databases} databases that did not answer")));
    if shown.is_empty() { "none now".to_string() } else { shown.join(", ") }
}

fn collation_refusal(Answer { running, dependencies, .. }: &Answer, next: &CollationLibraries) -> Option<String> {
    let libc = |of: &CollationLibraries| of.libc.clone().unwrap_or_else(|| "another C library".to_string());
    let mut changes =
        Vec::from_iter((running.libc != next.libc).then(|| format!("{} to {}", libc(running), libc(next))));
    let icu = running.icu.as_ref().zip(next.icu.as_ref()).filter(|(from, to)| from != to);
    changes.extend(icu.map(|(from, to)| format!("ICU {from} to {to}")));
    (!changes.is_empty()).then(|| {
        format!(
            "the change from {} may sort text differently, and indexes could then miss rows. Keep these versions, or pass \
             --allow-collation-change and afterwards REINDEX the indexes on text: {}",
            changes.join(" and from "),
            listed(&dependencies.text_indexes, dependencies.unknown_databases)
        )
    })
}

fn connection_refusal(dependencies: &Dependencies, spec: &ClusterSpec) -> Option<String> {
    let is_admitted = |host: &HostPort| spec.egress.iter().any(|destination| admits(destination, host));
    let describe = |Outgoing { name, hosts }: &Outgoing| {
        let cut = Vec::from_iter(hosts.iter().filter(|host| !is_admitted(host)).map(ToString::to_string));
        match hosts.is_empty() {
            true => Some(format!("{name} (no TCP address is known)")),
            false => (!cut.is_empty()).then(|| format!("{name} ({})", cut.join(", "))),
        }
    };
    let cut: Vec<String> = dependencies.outgoing.iter().filter_map(describe).collect();
    (!cut.is_empty() || dependencies.unknown_databases > 0).then(|| {
        format!(
            "a container would cut these connections: {}. Name their destinations with --egress, or pass --allow-cut-connections",
            listed(&cut, dependencies.unknown_databases)
        )
    })
}

fn admits(destination: &Destination, wanted: &HostPort) -> bool {
    let host = match (&destination.host, DestinationHost::parse(&wanted.host)) {
        (DestinationHost::Network(network), Some(DestinationHost::Network(one))) => network.covers(&one),
        (allowed, one) => Some(allowed) == one.as_ref(),
    };
    host && destination.port.is_none_or(|port| port == wanted.port)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_connections_outside_egress_are_named() {
        let to = |name: &str, host: &str, port| Outgoing {
            name: name.into(),
            hosts: vec![HostPort { host: host.into(), port }],
        };
        let outgoing =
            vec![to("a", "10.1.2.3", 5432), to("b", "DB.example.com", 5432), to("c", "db.example.com", 6432)];
        let egress = ["10.1.0.0/16", "db.example.com:5432"].map(|text| text.parse().unwrap()).into();
        let spec = ClusterSpec { egress, ..ClusterSpec::named("app") };
        let why = connection_refusal(&Dependencies { outgoing, ..Dependencies::default() }, &spec).unwrap();
        assert!(why.contains("connections: c (db.example.com:6432)."), "{why}");
    }
}
