//! The runner's end of the process that delays packets between regions. The runner and the user's command reach every node without
//! delay, as an application does the gateway beside it.

use super::helper::Helper;
use super::network::Network;
use super::scratch::Scratch;
use crate::command;
use crate::drill::parts::Drill;
use crate::host::long_lines::{Node, Plan};
use crate::host::order::READY;
use anyhow::Context;
use pgstead_types::survival::Place;
use std::process::Stdio;
use tokio::sync::Mutex;

pub struct Distance {
    /// In the order of the drill's hosts.
    pub plan: Plan,
    keeper: Mutex<Helper>,
}

impl Distance {
    /// The devices are in the namespace of the directory's keeper afterwards.
    pub async fn start(drill: &Drill, network: &Network, scratch: &Scratch) -> anyhow::Result<Self> {
        let hosts =
            || (1..).map(|number| network.address(number)).zip(drill.hosts.iter().chain(drill.witness.as_ref()));
        let node = |(address, place): (_, &Place)| Node {
            address,
            region: place.region.clone(),
            lines: hosts().filter_map(|(far, other)| Some((far, drill.lines.between(place, other)?))).collect(),
        };
        let plan: Plan = hosts().map(node).collect();
        let enter = format!("--net=/proc/{}/ns/net", scratch.keeper.pid);
        let words = ["nsenter", &enter, &scratch.binary, "drill", "keep", "lines"];
        let mut keeper = Helper::start(command::of(&words), Stdio::piped())?;
        keeper.tell(&serde_json::to_string(&plan)?).await;
        keeper.expect(READY).await.context("the network paths between the regions cannot be set up")?;
        Ok(Self { plan, keeper: Mutex::new(keeper) })
    }

    /// Not from the start: TCP is so slow on a long line with loss that the first copies would take many minutes.
    pub async fn begin_losing(&self) {
        self.keeper.lock().await.tell("").await;
    }

    pub async fn end(self) -> anyhow::Result<()> {
        self.keeper.into_inner().end().await.context("the network paths between the regions failed")
    }
}
