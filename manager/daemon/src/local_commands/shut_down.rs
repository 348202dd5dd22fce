//! `pgstead node shutdown`: tells this host's daemon that the host is going down, and waits while its leaders hand over. The systemd unit
//! and the container image run it. It proves itself with the node's key.

use crate::admin_requests::maintenance::SHUT_DOWN;
use crate::host::config::NodeConfig;
use crate::host::files::{self, Layout};
use crate::host::identity::NodeIdentity;
use crate::network::peers::{PeerAddress, Peers};
use crate::network::tls;
use anyhow::{Context, bail};
use clap::Args;
use pgstead_cli::Output;
use pgstead_types::Tick;
use std::path::PathBuf;
use std::time::Duration;

/// The command gives up if no hand-over has been under way for this long. That covers a change of the controller. When all hosts go down
/// together, the quorum goes, and Postgres must then stop before its lease ends.
const IDLE_TIME_MAX: Duration = Duration::from_secs(4);
const ASK_AGAIN: Duration = Duration::from_millis(100);

#[derive(Args)]
pub struct ShutDownArgs {
    /// The node's configuration
    #[arg(long, default_value = "/etc/pgstead/node.toml", env = "PGSTEAD_CONFIG")]
    config: PathBuf,
    /// How long to wait for the leaders to hand over
    #[arg(long, value_name = "TIME", value_parser = pgstead_api::parse_duration, default_value = "60s")]
    timeout: Duration,
}

pub fn run(args: &ShutDownArgs, output: Output) -> anyhow::Result<()> {
    let config = NodeConfig::load(&args.config)?;
    let identity: NodeIdentity = files::read_json(&Layout::new(&config.data_dir).identity())
        .context("cannot read this node's key; run the command as root")?
        .context("this host is not a node, so it has nothing to hand over")?;
    tls::install_provider();
    let peers = Peers::for_own_daemon(&identity)?.listening_on(identity.node, config.local_address());
    let daemon = PeerAddress { node: identity.node, host: config.host.clone(), port: config.port };
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let leads = runtime.block_on(hand_over(&peers, &daemon, args.timeout))?;
    if !leads.is_empty() {
        bail!("this host still leads {}; `pgstead cluster switchover CLUSTER --dry-run` says why", leads.join(", "));
    }
    match output {
        Output::Json => println!("{}", serde_json::json!({ "node": config.name, "leads": leads })),
        Output::Table => {
            println!("{} leads no cluster. When its daemon stops, Postgres and the gateway stop too.", config.name)
        }
    }
    Ok(())
}

/// Returns the clusters that the host still leads.
async fn hand_over(peers: &Peers, daemon: &PeerAddress, timeout: Duration) -> anyhow::Result<Vec<String>> {
    let begun = Tick::now();
    let (mut busy_at, mut leads) = (begun, None);
    loop {
        let answer = peers.ask(daemon, SHUT_DOWN, &()).await;
        let now = Tick::now();
        if let Ok(departure) = &answer {
            leads = Some(departure.leads.clone());
            busy_at = if departure.is_busy { now } else { busy_at };
        }
        let is_done = answer.as_ref().is_ok_and(|departure| !departure.is_busy && !departure.is_pending);
        if is_done || now.since(busy_at) >= IDLE_TIME_MAX || now.since(begun) >= timeout {
            return match (leads, answer) {
                (None, Err(error)) => bail!(
                    "no leader has handed over, because this host's daemon or the controller did not answer: {error}"
                ),
                (leads, _) => Ok(leads.unwrap_or_default()),
            };
        }
        tokio::time::sleep(ASK_AGAIN).await;
    }
}
