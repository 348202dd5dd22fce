//! The options that describe a new cluster, for each command that makes one.

use super::WaitArgs;
use super::spec_keys::SpecKeyArgs;
use clap::Args;
use std::path::PathBuf;

#[derive(Args, Clone, Debug)]
pub struct CreateArgs {
    /// 1 to 40 lower-case letters, digits and hyphens, beginning with a letter
    pub name: String,
    /// The database to create for the application [default: app]
    #[arg(long, value_name = "NAME")]
    pub database: Option<String>,
    /// The role that owns the database and logs in with a password [default: app]
    #[arg(long, value_name = "NAME")]
    pub owner: Option<String>,
    /// The major version of Postgres, such as 17 [default: the newest that enough nodes have]
    #[arg(long, value_name = "MAJOR")]
    pub postgres: Option<u16>,
    /// The default locale of the databases, such as en_US.UTF-8; every member's host must have it [default: C.UTF-8]
    #[arg(long, value_name = "LOCALE")]
    pub locale: Option<String>,
    /// The default encoding of the databases, such as LATIN1. Without --locale, another one than UTF8 gets the locale C
    /// [default: UTF8, or that of the locale]
    #[arg(long, value_name = "ENCODING")]
    pub encoding: Option<String>,
    #[command(flatten)]
    pub keys: SpecKeyArgs,
    /// A spec in TOML or JSON, or - for standard input; other options override it
    #[arg(long, value_name = "FILE")]
    pub file: Option<PathBuf>,
    #[command(flatten)]
    pub wait: WaitArgs,
}
