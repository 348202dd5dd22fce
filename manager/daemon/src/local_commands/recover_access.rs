//! `pgstead access recover`: gives root on any host a new admin token. The command proves itself to this host's daemon with the node's
//! key. It makes the secret itself, and sends only the hash.

use crate::admin_requests::access_tokens::{RECOVER, Recovered};
use crate::host::config::NodeConfig;
use crate::host::files::{self, Layout};
use crate::host::identity::NodeIdentity;
use crate::network::peers::{PeerAddress, Peers};
use crate::network::tls;
use crate::pki;
use anyhow::{Context, bail};
use clap::Args;
use pgstead_api::client::Profile;
use pgstead_api::servers::authority;
use pgstead_cli::Output;
use pgstead_types::access::tokens::{Presented, token_text};
use pgstead_types::text::shell_word;
use pgstead_types::{AccessTokenId, Tick};
use std::path::{Path, PathBuf};
use std::time::Duration;
use uuid::Uuid;

/// Covers the start of the daemon and the election of a controller.
const PATIENCE: Duration = Duration::from_secs(15);
const ASK_AGAIN: Duration = Duration::from_millis(250);

#[derive(Args)]
pub struct RecoverAccessArgs {
    /// The node's configuration
    #[arg(long, default_value = "/etc/pgstead/node.toml", env = "PGSTEAD_CONFIG")]
    config: PathBuf,
    /// The new file for the profile [default: this host's admin.json, which root's commands find by themselves]
    #[arg(long, value_name = "FILE")]
    save: Option<PathBuf>,
}

/// `profile_in_use` gives the profile that the next command would take. It is asked once the new one is saved.
pub fn run(
    args: &RecoverAccessArgs,
    output: Output,
    profile_in_use: impl FnOnce() -> Option<PathBuf>,
) -> anyhow::Result<()> {
    let config = NodeConfig::load(&args.config)?;
    let layout = Layout::new(&config.data_dir);
    let identity: NodeIdentity = files::read_json(&layout.identity())
        .context("cannot read this node's key; run the command as root")?
        .context("this host is not a node; run the command on a host of the deployment, with its node.toml")?;
    let file = args.save.clone().unwrap_or_else(|| layout.admin_profile());
    pgstead_cli::check_new_profile(&file)?;
    tls::install_provider();
    let peers = Peers::for_own_daemon(&identity)?.listening_on(identity.node, config.local_address());
    let daemon = PeerAddress { node: identity.node, host: config.host.clone(), port: config.port };
    let token = token_text(AccessTokenId::from_uuid(Uuid::now_v7()), &pki::random_secret());
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    let Recovered { name, servers: named, ca_pem } =
        runtime.block_on(ask(&peers, &daemon, &Presented::of(token.expose())))?;

    // This host comes first, because it is known to run. Its local address helps if its NAT does not route the public one back to it.
    let local = config.local_address().map(|address| address.to_string()).filter(|local| *local != config.host);
    let server = |host: &String| format!("https://{}", authority(host, config.port));
    let servers = [&config.host].into_iter().chain(&local).map(server).collect();
    let saved = Profile { servers, named, ca_pem, token }.save(&file);
    saved
        .with_context(|| format!("the secret of token {name} is lost; run the command again, and revoke that token"))?;
    let path = file.display();
    match output {
        Output::Json => println!("{}", serde_json::json!({ "name": name, "saved": path.to_string() })),
        Output::Table => {
            println!("Token {name} has the role admin, and never expires. Its profile is {path}; keep it secret.");
            println!("Earlier tokens still work. Review them, and revoke those that are lost:");
            println!("{}", how_to_list_tokens(&file, profile_in_use().as_deref()));
        }
    }
    Ok(())
}

fn how_to_list_tokens(saved: &Path, in_use: Option<&Path>) -> String {
    match in_use == Some(saved) {
        true => "  pgstead access list".to_string(),
        false => format!("  export PGSTEAD_PROFILE={}\n  pgstead access list", shell_word(&saved.to_string_lossy())),
    }
}

/// Repeats the request until it succeeds or the time is over. The same hash records only one token.
async fn ask(peers: &Peers, daemon: &PeerAddress, token: &Presented) -> anyhow::Result<Recovered> {
    let begun = Tick::now();
    loop {
        let error = match peers.ask(daemon, RECOVER.within(PATIENCE), token).await {
            Ok(recovered) => return Ok(recovered),
            Err(error) => error,
        };
        let why = match error.status() {
            Some(http::StatusCode::NOT_FOUND) => bail!("this host's daemon runs an older pgstead; restart it"),
            Some(status) if status.is_client_error() => bail!("no token was made: {error}"),
            Some(_) => format!(
                "the token could not be recorded: {error}. A majority of the voters must be running. If they are \
                 permanently lost, run `pgstead node recover-quorum` first"
            ),
            None => format!("this host's daemon does not answer ({error}); start it, and try again"),
        };
        if Tick::now().since(begun) >= PATIENCE {
            bail!("{why}");
        }
        tokio::time::sleep(ASK_AGAIN).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_variable_is_advised_only_for_a_profile_that_commands_would_not_find() {
        let (host, other) = (Path::new("/var/lib/pgstead/secrets/admin.json"), Path::new("new one.json"));
        assert_eq!(how_to_list_tokens(host, Some(host)), "  pgstead access list");
        for in_use in [None, Some(host)] {
            assert!(how_to_list_tokens(other, in_use).starts_with("  export PGSTEAD_PROFILE='new one.json'\n"));
        }
    }
}
