//! The arguments of `pgstead image`.

use clap::{ArgGroup, Args, Subcommand};
use pgstead_api::parse_duration;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Subcommand, Clone, Debug)]
pub enum ImageCommands {
    /// Add an image from a registry or an archive, and wait until the nodes have it
    #[command(after_help = "Examples:\n  \
        pgstead image add pg17 postgres:17\n  \
        pgstead image add gis registry.example/postgis:17-3.5 --user ci --password-stdin < password.txt\n  \
        pgstead image add gis --file gis.tar")]
    Add(AddImageArgs),
    /// List the images, with the nodes that have them and the clusters that use them
    List,
    /// Show an image, with its extensions and its state on each node
    Show {
        /// The image's name
        name: String,
    },
    /// Remove an image that no cluster uses, or cancel an `image add` that is still running
    Remove {
        /// The image's name
        name: String,
    },
}

#[derive(Args, Clone, Debug)]
#[command(group(ArgGroup::new("source").required(true).args(["reference", "file"])))]
pub struct AddImageArgs {
    /// The name by which clusters refer to the image
    pub name: String,
    /// The image in a registry: [HOST[:PORT]/]REPOSITORY[:TAG][@DIGEST]
    pub reference: Option<String>,
    /// Upload this OCI archive, or this output of `docker save`. It may be compressed with gzip or zstd
    #[arg(long, value_name = "FILE", conflicts_with_all = ["user", "ca_file"])]
    pub file: Option<PathBuf>,
    /// Log in to the registry as this user. Without a password option, PGSTEAD_REGISTRY_PASSWORD has the password
    #[arg(long, value_name = "USER")]
    pub user: Option<String>,
    /// Read the password from standard input. The login is not stored
    #[arg(long, requires = "user", conflicts_with = "password_file")]
    pub password_stdin: bool,
    /// Read the password from this file
    #[arg(long, value_name = "FILE", requires = "user")]
    pub password_file: Option<PathBuf>,
    /// Trust the CA certificates in this PEM file, in addition to those of the pulling host
    #[arg(long, value_name = "FILE")]
    pub ca_file: Option<PathBuf>,
    /// Return when the image is added, and do not wait until the other nodes have it
    #[arg(long)]
    pub no_wait: bool,
    /// How long to wait, such as 30s or 1h; the work continues after a timeout
    #[arg(long, value_name = "TIME", value_parser = parse_duration, default_value = "1h")]
    pub timeout: Duration,
}
