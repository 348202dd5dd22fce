//! Makes a daemon run background work now, and waits for its end. A test then neither races with that work nor sits out its interval.

use super::{Node, Testbed};
use anyhow::anyhow;
use futures::future::select_ok;
use std::path::PathBuf;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::net::UnixStream;

/// Deadline for an ordered run, with a debug build on a busy machine.
const RUN_TIME: Duration = Duration::from_secs(120);

impl Node {
    /// The socket at which the daemon takes orders. `PGSTEAD_TEST_ORDERS` names it.
    pub(super) fn orders_socket(&self) -> PathBuf {
        self.folder.join("orders")
    }

    /// The outer error means that another attempt or another node may succeed. The inner one is a refusal.
    async fn order(&self, line: &str) -> Result<anyhow::Result<()>, String> {
        let mut answer = String::new();
        let exchange = async {
            let mut stream = UnixStream::connect(self.orders_socket()).await?;
            stream.write_all(format!("{line}\n").as_bytes()).await?;
            stream.read_to_string(&mut answer).await
        };
        exchange.await.map_err(|error| format!("{}: {error}", self.name))?;
        match answer.strip_prefix("refused: ") {
            Some(why) => Ok(Err(anyhow!("{why}"))),
            None if answer == "done" => Ok(Ok(())),
            None => Err(format!("{} answers {answer:?}", self.name)),
        }
    }
}

impl Testbed {
    /// Runs a chore on the controller, and returns when a round that began after this call has ended. It returns at once if the record has
    /// no work for the chore. `manager/core/src/chores/list.rs` has the names.
    pub async fn run_chore(&self, name: &str) -> anyhow::Result<()> {
        self.order(&self.nodes, &format!("chore {name}")).await
    }

    /// Runs one upkeep or check of the cluster's member on node `number`, and returns when a run that began after this call has ended.
    /// Its findings reach the API with the node's next report. `manager/daemon/src/member/background.rs` has the names.
    pub async fn run_upkeep(&self, cluster: &str, number: usize, name: &str) -> anyhow::Result<()> {
        let member = self.member_on(cluster, number).await?.id;
        self.order(std::slice::from_ref(self.node(number)), &format!("upkeep {name} {member}")).await
    }

    /// Asks the nodes together, so that a frozen one holds nothing up.
    async fn order(&self, nodes: &[Node], line: &str) -> anyhow::Result<()> {
        let ask = async || select_ok(nodes.iter().map(|node| Box::pin(node.order(line)))).await.map(|(ended, _)| ended);
        self.wait_for(&format!("the order `{line}` is carried out"), RUN_TIME, ask).await?
    }
}
