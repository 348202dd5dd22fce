//! `pgstead database`, `role`, `extension` and `cluster password`, as they are typed.

use super::gateway::RoleLimitArgs;
use clap::{Args, Subcommand};

#[derive(Subcommand, Clone, Debug)]
pub enum DatabaseCommands {
    /// Create a database. An existing database gets the owner and the extensions that you name
    #[command(
        after_help = "Examples:\n  pgstead database create app shop\n  pgstead database create app shop --owner shop \
        --extension pg_trgm"
    )]
    Create {
        /// The cluster, by name or id
        #[arg(value_name = "CLUSTER")]
        cluster: String,
        /// Name of the new database
        #[arg(value_name = "DATABASE")]
        name: String,
        /// The role that owns it [default: the cluster's owner]
        #[arg(long, value_name = "ROLE")]
        owner: Option<String>,
        /// Create this extension in it; may be repeated
        #[arg(long = "extension", value_name = "EXTENSION")]
        extensions: Vec<String>,
        /// Its locale, such as en_US.UTF-8; every member's host must have it [default: the cluster's]
        #[arg(long, value_name = "LOCALE")]
        locale: Option<String>,
        /// Its encoding, such as LATIN1. Without --locale, UTF8 gets the locale C.UTF-8 and the others get C [default: the cluster's]
        #[arg(long, value_name = "ENCODING")]
        encoding: Option<String>,
    },
    /// List databases with their size
    List {
        /// The cluster, by name or id
        #[arg(value_name = "CLUSTER")]
        cluster: String,
    },
    /// Drop a database with all its data, immediately and permanently
    Drop {
        /// The cluster, by name or id
        #[arg(value_name = "CLUSTER")]
        cluster: String,
        /// Name of the database
        #[arg(value_name = "DATABASE")]
        name: String,
        /// Terminate the sessions connected to the database
        #[arg(long)]
        force: bool,
        /// Skip the confirmation prompt
        #[arg(long)]
        yes: bool,
    },
}

#[derive(Subcommand, Clone, Debug)]
pub enum RoleCommands {
    /// Create a role with its own password. An existing role gets the options that you name
    #[command(
        after_help = "Examples:\n  pgstead role create app reporter --member-of pg_read_all_data\n  pgstead cluster connection app \
        --role reporter"
    )]
    Create {
        /// The cluster, by name or id
        #[arg(value_name = "CLUSTER")]
        cluster: String,
        /// Name of the new role
        #[arg(value_name = "ROLE")]
        name: String,
        /// Grant membership in this role, such as pg_read_all_data; may be repeated
        #[arg(long, value_name = "ROLE")]
        member_of: Vec<String>,
        /// Create a group role that cannot log in
        #[arg(long)]
        no_login: bool,
        /// Limit the role to N concurrent sessions
        #[arg(long, value_name = "N")]
        connection_limit: Option<u16>,
        /// Allow the role to create databases
        #[arg(long)]
        createdb: bool,
        #[command(flatten)]
        limits: RoleLimitArgs,
        /// Read the password from the terminal or standard input, instead of generating one
        #[arg(long, conflicts_with = "no_login")]
        set_password: bool,
        /// Skip the confirmation prompt for a membership that gives access to the host, such as pg_execute_server_program
        #[arg(long)]
        yes: bool,
    },
    /// List roles
    List {
        /// The cluster, by name or id
        #[arg(value_name = "CLUSTER")]
        cluster: String,
    },
    /// Drop a role that owns nothing
    Drop {
        /// The cluster, by name or id
        #[arg(value_name = "CLUSTER")]
        cluster: String,
        /// Name of the role
        #[arg(value_name = "ROLE")]
        name: String,
    },
}

#[derive(Subcommand, Clone, Debug)]
pub enum ExtensionCommands {
    /// Create an extension and its dependencies. Its package must be in the cluster's image, or else on every member's host
    #[command(
        after_help = "Examples:\n  pgstead extension create app pg_trgm\n  pgstead extension create app vector --database shop"
    )]
    Create {
        /// The cluster, by name or id
        #[arg(value_name = "CLUSTER")]
        cluster: String,
        /// Name of the extension
        #[arg(value_name = "EXTENSION")]
        name: String,
        /// Create it in this database [default: the cluster's own]
        #[arg(long, value_name = "DATABASE")]
        database: Option<String>,
    },
    /// List extensions with their versions
    List {
        /// The cluster, by name or id
        #[arg(value_name = "CLUSTER")]
        cluster: String,
        /// Only this database [default: all]
        #[arg(long, value_name = "DATABASE")]
        database: Option<String>,
    },
    /// Update an extension to its installed version. Every member's host must have that version
    Update {
        /// The cluster, by name or id
        #[arg(value_name = "CLUSTER")]
        cluster: String,
        /// Name of the extension
        #[arg(value_name = "EXTENSION")]
        name: String,
        /// Update it in this database [default: the cluster's own]
        #[arg(long, value_name = "DATABASE")]
        database: Option<String>,
    },
    /// Drop an extension
    Drop {
        /// The cluster, by name or id
        #[arg(value_name = "CLUSTER")]
        cluster: String,
        /// Name of the extension
        #[arg(value_name = "EXTENSION")]
        name: String,
        /// Drop it from this database [default: the cluster's own]
        #[arg(long, value_name = "DATABASE")]
        database: Option<String>,
        /// Also drop columns, indexes and other objects that depend on it
        #[arg(long)]
        cascade: bool,
    },
}

#[derive(Args, Clone, Debug)]
#[command(group = clap::ArgGroup::new("which").required(true).args(["rotate", "set", "take_over"]))]
pub struct PasswordArgs {
    /// Name or id
    #[arg(value_name = "CLUSTER")]
    pub name: String,
    /// The role whose password changes; consumers of logical slots use pgstead_consumer [default: the cluster's owner]
    #[arg(long, value_name = "ROLE")]
    pub role: Option<String>,
    /// Generate a new password. Open sessions continue; new sessions need it immediately
    #[arg(long)]
    pub rotate: bool,
    /// Set a password of your own. It is read from the terminal or standard input
    #[arg(long)]
    pub set: bool,
    /// Record the password that the role has now, after somebody changed it by SQL. It is read from the terminal or standard input
    #[arg(long)]
    pub take_over: bool,
}
