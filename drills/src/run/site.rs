//! Everything that a drill is performed with, and the way to interrupt it.

use crate::args::ApplicationArgs;
use crate::drill::parts::Drill;
pub use crate::load::DATABASE;
use crate::load::Target;
use crate::stage::address;
use crate::stage::deployment::Deployment;
use crate::stage::real::Real;
use crate::stage::scratch::Scratch;
use crate::stage::source::Source;
use crate::stage::throwaway::Throwaway;
use anyhow::{anyhow, bail};
use pgstead_api::view::{ConnectionView, NodeView};
use pgstead_cli::{Exit, one_line};
use pgstead_types::Tick;
use std::io::Write;
use std::time::Duration;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

/// Signals within this time count as one: a script passes on a Ctrl-C that has reached the runner already.
const ECHO: Duration = Duration::from_secs(1);

#[derive(Clone, Copy)]
pub enum Stage<'a> {
    Throwaway(&'a Throwaway),
    Real(&'a Real),
}

pub struct Site<'a> {
    pub drill: &'a Drill,
    pub stage: Stage<'a>,
    pub deployment: &'a Deployment,
    pub scratch: &'a Scratch,
    pub application: &'a ApplicationArgs,
    pub interrupt: &'a Interrupt,
}

impl Site<'_> {
    pub fn throwaway(&self) -> anyhow::Result<&Throwaway> {
        let Stage::Throwaway(nodes) = self.stage else { bail!("this fault runs on throwaway clusters only") };
        Ok(nodes)
    }

    /// The server that the cluster is imported from.
    pub fn source(&self) -> Option<&Source> {
        self.throwaway().ok()?.source.as_ref()
    }

    pub fn injector(&self, node: &NodeView) -> Vec<String> {
        match self.stage {
            Stage::Throwaway(nodes) => nodes.injector(&node.name),
            Stage::Real(real) => real.injector(node),
        }
    }

    /// The load's database in a cluster, through the gateways.
    pub async fn target(&self, cluster: &str) -> anyhow::Result<Target> {
        let view = for_the_load(self.connection(cluster).await?);
        let target = Target::of(&view, &view.read_write)?;
        Ok(if self.drill.floating_address.is_some() { target.with_keepalives() } else { target })
    }

    /// The strings with which the drill's clients reach a cluster.
    pub async fn connection(&self, cluster: &str) -> anyhow::Result<ConnectionView> {
        let view = self.deployment.api.connection(cluster).await?;
        if let Some(source) = self.source() {
            return Ok(source.join(view));
        }
        Ok(match self.drill.floating_address {
            Some(_) => address::through(self.throwaway()?.floating_address(), view),
            None => view,
        })
    }
}

/// Each new cluster names its gateways in another order. That order decides how many silent ones a client meets in a row, so the gaps
/// of two runs could not be compared.
fn for_the_load(mut view: ConnectionView) -> ConnectionView {
    view.read_write.hosts.sort();
    ConnectionView { database: DATABASE.into(), ..view }
}

/// Progress goes to standard error, and is no reason to stop if nobody reads it.
pub fn say(drill: &Drill, text: &str) {
    let _ = writeln!(std::io::stderr(), "{}", one_line(&format!("{}: {text}", drill.name)));
}

/// The first signal aborts the drill in good order. The second one ends the runner, and its helpers clean up.
pub struct Interrupt(watch::Receiver<bool>);

impl Interrupt {
    pub fn listen() -> std::io::Result<Self> {
        let (mut interrupt, mut terminate) = (signal(SignalKind::interrupt())?, signal(SignalKind::terminate())?);
        let (sender, receiver) = watch::channel(false);
        tokio::spawn(async move {
            let mut first = None;
            loop {
                tokio::select! {
                    _ = interrupt.recv() => {}
                    _ = terminate.recv() => {}
                }
                sender.send_replace(true);
                if Tick::now().since(*first.get_or_insert_with(Tick::now)) > ECHO {
                    std::process::exit(Exit::Interrupted as i32);
                }
            }
        });
        Ok(Self(receiver))
    }

    pub fn has_come(&self) -> bool {
        *self.0.borrow()
    }

    pub async fn or<T>(&self, work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
        let mut signals = self.0.clone();
        tokio::select! {
            biased;
            _ = signals.wait_for(|has_come| *has_come) => Err(anyhow!("it was interrupted")),
            done = work => done,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_load_meets_the_gateways_in_the_same_order_in_every_run() {
        let met = |hosts: [&str; 3]| {
            let all = json!({ "url": "", "hosts": hosts, "port": 6400 });
            let view = json!({
                "database": "app", "user": "app", "password": "", "ca_pem": "", "read_write": all, "read_only": all, "direct": all,
            });
            for_the_load(serde_json::from_value(view).unwrap()).read_write.hosts
        };
        assert_eq!(met(["n2", "n3", "n1"]), met(["n1", "n3", "n2"]));
    }
}
