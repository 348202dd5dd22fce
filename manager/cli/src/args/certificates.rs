//! `pgstead ca` and `pgstead cluster certificate`, as they are typed.

use clap::{Args, Subcommand};
use pgstead_api::parse_duration;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Subcommand, Clone, Debug)]
pub enum CaCommands {
    /// Show a CA, the phase of its rotation, and the clients that refuse its certificates
    Status {
        /// Show this cluster's CA [default: the deployment's CA, which proves the API]
        #[arg(long, value_name = "CLUSTER")]
        cluster: Option<String>,
        /// Print only the bundle that clients must trust: `> ca.pem` for a cluster, `> pgstead-ca.pem` for the deployment
        #[arg(long)]
        pem: bool,
    },
    /// Begin a rotation: announce a new CA. The old CA still signs, and the bundle holds both
    #[command(
        after_help = "Examples:\n  pgstead ca rotate --cluster app\n  pgstead ca status --cluster app --pem > ca.pem\n  \
        pgstead ca switch --cluster app\n  pgstead ca retire --cluster app"
    )]
    Rotate(CaArgs),
    /// Let the new CA sign. Clients without the new bundle can no longer connect. A switch of the deployment's CA
    /// voids unused join tokens
    Switch(CaStepArgs),
    /// Undo a switch: the old CA signs again
    Back(CaArgs),
    /// End a rotation: remove the old CA from the bundle, and delete its key. This cannot be undone
    Retire(CaStepArgs),
    /// Add a CA to the profile: a new CA of the deployment that the profile has missed, or the CA of your own
    /// certificate for the API. With --server, the profile asks that server first from now on
    #[command(
        after_help = "Examples:\n  pgstead ca trust pgstead-ca.pem\n  pgstead ca trust corp-root.pem --server api.example.com"
    )]
    Trust {
        /// The CA's certificate in PEM, or - for standard input
        #[arg(value_name = "FILE")]
        file: PathBuf,
    },
}

#[derive(Args, Clone, Debug)]
pub struct CaArgs {
    /// Change this cluster's CA [default: the deployment's CA, which proves the API]
    #[arg(long, value_name = "CLUSTER")]
    pub cluster: Option<String>,
    /// How long to wait for reachable nodes to load a step
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "1m")]
    pub timeout: Duration,
}

#[derive(Args, Clone, Debug)]
pub struct CaStepArgs {
    #[command(flatten)]
    pub ca: CaArgs,
    /// Do not wait for this node; may be repeated. Its gateway and members may fail until its daemon runs again
    #[arg(long, value_name = "NODE")]
    pub without: Vec<String>,
}

#[derive(Subcommand, Clone, Debug)]
pub enum CertificateCommands {
    /// Set or replace the certificate that gateways present for the cluster's server names. Open sessions continue
    #[command(after_help = "Examples:\n  pgstead cluster update app --server-name db.example.com\n  \
        pgstead cluster certificate set app --cert fullchain.pem --key privkey.pem")]
    Set {
        /// Name or id
        #[arg(value_name = "CLUSTER")]
        name: String,
        /// The server's certificate in PEM, followed by its intermediates, and by the root if your CA is private
        #[arg(long, value_name = "FILE")]
        cert: PathBuf,
        /// The key in PEM, without a passphrase, or - for standard input
        #[arg(long, value_name = "FILE")]
        key: PathBuf,
        /// Present it also to clients that send no server name. Connection strings with the nodes' IP addresses then fail
        #[arg(long)]
        default: bool,
    },
    /// Show the certificate
    Show {
        /// Name or id
        #[arg(value_name = "CLUSTER")]
        name: String,
    },
    /// Remove the certificate. Gateways then present certificates of the cluster's CA for all names
    Remove {
        /// Name or id
        #[arg(value_name = "CLUSTER")]
        name: String,
    },
}
