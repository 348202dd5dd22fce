//! The options for a cluster's runtime, image and egress.

use clap::Args;
use pgstead_api::SpecChange;
use pgstead_api::backend::RuntimeConsent;
use pgstead_types::spec::{BadDestination, Destination, Runtime};
use std::collections::BTreeSet;

#[derive(Args, Clone, Debug)]
pub struct RuntimeArgs {
    /// process: run Postgres as the node's user for all clusters. container: run it as the cluster's own user, in its own root
    /// directory. vm: run each member in a microVM, from --image. A new cluster without --image gets process. Preview: container and vm
    #[arg(long, value_name = "HOW", value_parser = parse_runtime)]
    pub runtime: Option<Runtime>,
    /// Preview. Run Postgres in a container or a microVM from this image (see `pgstead image list`). none: use the hosts' packages, and stay in a container
    #[arg(long, value_name = "NAME")]
    pub image: Option<String>,
    /// Preview. Let Postgres connect from its container to these hosts or networks, such as db.example.com:5432,10.0.0.0/24; or none. They
    /// replace the present ones
    #[arg(long, value_name = "DEST,…", value_parser = egress)]
    pub egress: Option<BTreeSet<Destination>>,
}

impl RuntimeArgs {
    /// Adds the options to `change`.
    pub fn over(&self, change: SpecChange) -> SpecChange {
        SpecChange {
            runtime: self.runtime.or(change.runtime),
            image: self.image.clone().or(change.image),
            egress: self.egress.clone().or(change.egress),
            ..change
        }
    }
}

#[derive(Args, Clone, Copy, Debug)]
pub struct RuntimeConsentArgs {
    /// Accept an image with another C library or ICU. Rebuild the indexes on text afterwards
    #[arg(long)]
    pub allow_collation_change: bool,
    /// Accept that a change to containers cuts subscriptions and foreign servers whose hosts are not in egress
    #[arg(long)]
    pub allow_cut_connections: bool,
}

impl From<RuntimeConsentArgs> for RuntimeConsent {
    fn from(args: RuntimeConsentArgs) -> Self {
        Self { collation_change: args.allow_collation_change, cut_connections: args.allow_cut_connections }
    }
}

pub fn parse_runtime(text: &str) -> Result<Runtime, &'static str> {
    let mut all = [Runtime::Process, Runtime::Container, Runtime::Vm].into_iter();
    all.find(|runtime| runtime.as_str() == text).ok_or("expected process, container or vm")
}

fn egress(text: &str) -> Result<BTreeSet<Destination>, String> {
    // `None` must not pass as a host's name.
    let text = text.trim().to_ascii_lowercase();
    let one = |text: &str| match text.trim() {
        "none" => Err("none cannot go with destinations; expected one or the other".to_string()),
        other => other.parse().map_err(|error: BadDestination| error.to_string()),
    };
    if text == "none" { Ok(BTreeSet::new()) } else { text.split(',').map(one).collect() }
}
