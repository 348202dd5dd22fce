//! Faults on nodes, as the runner holds them: one `drill inject` for each node.

use super::site::{Site, Stage};
use crate::command;
use crate::drill::aim::{Hit, other_end};
use crate::drill::parts::Fault;
use crate::host::order::{HEARTBEAT, HELD, Order, READY};
use crate::measure::millis;
use crate::stage::deployment::{Scene, member_on, spread};
use crate::stage::helper::Helper;
use anyhow::{Context, anyhow};
use futures::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::process::Stdio;

/// By the node's name.
#[derive(Default)]
pub struct Held(BTreeMap<String, Helper>);

impl Held {
    /// Every node checks its order. No fault begins unless all of them can.
    pub async fn prepare(&mut self, site: &Site<'_>, scene: &Scene, fault: &Fault, hit: &Hit) -> anyhow::Result<()> {
        let (nodes, mut others): (Vec<_>, Vec<_>) = scene.nodes.iter().partition(|node| hit.contains(&node.name));
        if fault.other_end.is_some() {
            let end = other_end(fault, &spread(&scene.cluster, &scene.nodes), hit).map_err(anyhow::Error::msg)?;
            others.retain(|node| end.contains(&node.name));
        }
        let mut ports: BTreeSet<u16> = scene.nodes.iter().map(|node| node.port).collect();
        for member in nodes.iter().flat_map(|node| &node.members).filter(|_| fault.action.is_cut()) {
            ports.insert(site.deployment.api.cluster(&member.cluster.id.to_string()).await?.ports.postgres);
        }
        for node in nodes {
            let order = Order {
                node: node.id,
                action: fault.action,
                member: member_on(&scene.cluster, node).map(|member| member.id),
                peers: others.iter().map(|other| other.host.clone()).collect(),
                ports: ports.iter().copied().collect(),
                delay_ms: millis(fault.delay),
                signal: fault.signal,
                whole_host: fault.whole_host,
            };
            self.order(&node.name, &site.injector(node), &order).await?;
        }
        self.wait_until_ready().await
    }

    /// Starts `injector`, the command line of `drill inject` on that node, and gives it the order.
    pub async fn order(&mut self, node: &str, injector: &[String], order: &Order) -> anyhow::Result<()> {
        let helper = Helper::start(command::of(injector), Stdio::piped()).context("check --via")?;
        self.0.entry(node.to_string()).or_insert(helper).tell(&serde_json::to_string(order)?).await;
        Ok(())
    }

    pub async fn wait_until_ready(&mut self) -> anyhow::Result<()> {
        self.expect(READY).await
    }

    pub async fn begin(&mut self) -> anyhow::Result<()> {
        self.beat().await;
        self.expect(HELD).await
    }

    async fn beat(&mut self) {
        join_all(self.0.values_mut().map(|helper| helper.tell(""))).await;
    }

    async fn expect(&mut self, word: &str) -> anyhow::Result<()> {
        for (node, helper) in &mut self.0 {
            helper.expect(word).await.with_context(|| format!("the fault cannot be started on {node}"))?;
        }
        Ok(())
    }

    /// Returns only if a node has let go of its fault: what is measured from then on would prove nothing.
    pub async fn keep(&mut self) -> anyhow::Error {
        loop {
            self.beat().await;
            if let Some(node) = self.0.iter_mut().find_map(|(node, helper)| helper.has_ended().then_some(node)) {
                return anyhow!("the fault on {node} ended too early; check that node, and the connection to it");
            }
            tokio::time::sleep(HEARTBEAT).await;
        }
    }

    pub async fn take_back(&mut self, site: &Site<'_>) -> anyhow::Result<()> {
        if let Stage::Throwaway(nodes) = site.stage {
            nodes.mend()?;
        }
        self.end().await
    }

    /// Takes back the faults that nodes hold.
    pub async fn end(&mut self) -> anyhow::Result<()> {
        let ended = join_all(self.0.values_mut().map(Helper::end)).await;
        let nodes = std::mem::take(&mut self.0).into_keys();
        nodes
            .zip(ended)
            .try_for_each(|(node, ended)| ended.with_context(|| format!("{node} did not confirm the end of its fault")))
    }
}
