//! The arguments of `pgstead access sso` and `pgstead access login`.

use clap::{Args, Subcommand};
use pgstead_types::access::tokens::Role;
use std::path::PathBuf;

#[derive(Subcommand, Clone, Debug)]
pub enum SsoCommands {
    /// Show the provider, the redirect URIs that it must allow, and the groups with their roles
    Show,
    /// Let people log in at an OpenID Connect provider. It replaces all earlier options; the groups stay if the issuer does
    #[command(after_help = "Example:\n  \
        pgstead access sso enable --issuer https://id.example.com --client-id pgstead --client-secret-file secret.txt")]
    Enable(EnableSsoArgs),
    /// Give a group's members a role, in place of the group's earlier one
    #[command(after_help = "Examples:\n  pgstead access sso map dba --role admin\n  \
        pgstead access sso map shop-team --role owner --project shop")]
    Map {
        /// The group, as the provider names it
        group: String,
        /// viewer, operator, owner or admin
        #[arg(long, value_name = "ROLE")]
        role: Role,
        /// Limit the role to this project. May be repeated [default: the whole deployment]
        #[arg(long, value_name = "PROJECT")]
        project: Vec<String>,
    },
    /// Take a group's role away, and end its logins
    Unmap {
        /// The group, as the provider names it
        group: String,
    },
    /// Turn single sign-on off, forget its groups, and end all logins
    Disable,
}

#[derive(Args, Clone, Debug)]
pub struct EnableSsoArgs {
    /// The provider's https URL
    #[arg(long, value_name = "URL")]
    pub issuer: String,
    /// The id of pgstead's client at the provider
    #[arg(long, value_name = "ID")]
    pub client_id: String,
    /// A file with the client's secret, or - for standard input [default: a public client]
    #[arg(long, value_name = "FILE")]
    pub client_secret_file: Option<PathBuf>,
    /// Use this client for logins from a terminal [default: the client of --client-id]
    #[arg(long, value_name = "ID")]
    pub terminal_client_id: Option<String>,
    /// A file with the secret of the client for terminals, or - for standard input [default: a public client]
    #[arg(long, value_name = "FILE", requires = "terminal_client_id")]
    pub terminal_client_secret_file: Option<PathBuf>,
    /// A file with the CA of the provider's certificate [default: the host's CAs]
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// The claim with a person's groups, or a path such as realm_access.roles [default: groups]
    #[arg(long, value_name = "CLAIM")]
    pub groups_claim: Option<String>,
    /// Ask the provider for this scope too. May be repeated
    #[arg(long, value_name = "SCOPE")]
    pub scope: Vec<String>,
    /// Do not ask for the scope groups, even if the provider lists it
    #[arg(long)]
    pub no_groups_scope: bool,
    /// How long a login lasts, at most 7d [default: 12h]
    #[arg(long, value_name = "TIME")]
    pub ttl: Option<String>,
}

#[derive(Args, Clone, Debug)]
pub struct LoginArgs {
    /// A file with the deployment's CA. The first login needs it, and --server
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// Use your role in this project [default: your role for the deployment, or else your highest in a project]
    #[arg(long, value_name = "PROJECT")]
    pub project: Option<String>,
}
