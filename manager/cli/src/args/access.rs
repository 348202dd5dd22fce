//! The arguments of `pgstead access`.

use clap::Subcommand;
use pgstead_api::access::NEVER;
use pgstead_api::parse_duration;
use pgstead_types::access::tokens::Role;
use std::path::PathBuf;

/// The part of `pgstead access` that asks the API.
#[derive(Subcommand, Clone, Debug)]
pub enum AccessCommands {
    /// Create a token for the API; its secret is shown only once
    #[command(after_help = "Examples:\n  pgstead access create grafana --role viewer\n  \
        pgstead access create ci --role owner --cluster app --ttl 30d --save ci.json\n  \
        pgstead access create shop-ci --role owner --project shop")]
    Create {
        /// The name under which the audit shows the token
        name: String,
        /// viewer, operator, owner or admin
        #[arg(long, value_name = "ROLE")]
        role: Role,
        /// Limit the token to this cluster [default: the whole deployment]
        #[arg(long, value_name = "CLUSTER")]
        cluster: Option<String>,
        /// Limit the token to the present and future clusters of this project
        #[arg(long, value_name = "PROJECT", conflicts_with = "cluster")]
        project: Option<String>,
        /// How long the token is valid, such as 30d, or never [default: 90d, or until your own token expires]
        #[arg(long, value_name = "TIME", value_parser = ttl)]
        ttl: Option<String>,
        /// Write a profile with the token into this new file, instead of printing the secret
        #[arg(long, value_name = "FILE")]
        save: Option<PathBuf>,
    },
    /// List tokens, without their secrets
    List,
    /// Give a token a new secret and expiry. The old secret stops working at once. Every role can rotate the token of its own
    /// profile, which is then updated
    Rotate {
        /// Name or id
        name: String,
        /// How long the new secret is valid, such as 30d, or never [default: as long as the old one, or until your own token expires]
        #[arg(long, value_name = "TIME", value_parser = ttl)]
        ttl: Option<String>,
        /// Write a profile with the token into this file, instead of printing the secret. The file must be new, or this token's profile
        #[arg(long, value_name = "FILE")]
        save: Option<PathBuf>,
    },
    /// Revoke a token, the tokens that it has made, and their join tokens and webhooks
    Revoke {
        /// Name or id. A person's name, such as sso:ada@example.com, ends all of that person's logins
        name: String,
        /// Do not ask before descendants or your own token are revoked
        #[arg(long)]
        yes: bool,
        /// List the tokens, join tokens and webhooks that would end, and change nothing
        #[arg(long, conflicts_with = "yes")]
        dry_run: bool,
    },
    /// Show the role, scope and expiry of your own token
    Whoami,
    /// Preview. Set up single sign-on by OpenID Connect, and give roles to its groups
    #[command(subcommand)]
    Sso(super::sso::SsoCommands),
    /// Preview. End your login by single sign-on, and the tokens that it has made
    Logout,
}

fn ttl(text: &str) -> Result<String, String> {
    if text != NEVER {
        parse_duration(text).map_err(|why| format!("{why}, or never"))?;
    }
    Ok(text.to_string())
}
