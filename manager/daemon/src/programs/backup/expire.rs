//! `pgstead backup expire`: retention for a repository from which the database hosts cannot delete.
//!
//! The policy comes from the command line. The one in the manifests was written by those hosts.

use pgstead_backups::{Expired, Progress, expire};
use pgstead_cli::LocationArgs;
use pgstead_types::WallTime;
use pgstead_types::backups::{BackupSchedule, RecoveryWindow};

#[derive(clap::Args)]
#[command(
    after_help = "Run it daily. It lists expired objects, and deletes those that were listed at least 24 hours ago.\n\n\
    Example:\n  pgstead backup expire app --backups \"daily keep 14d\" --recovery-window 7d \\\n    \
    --url s3://backups/prod --credentials-file deleter.toml --recovery-key-file far.key"
)]
pub struct ExpireArgs {
    /// Name or id
    cluster: String,
    /// The backups that are kept, such as "daily keep 14d, weekly keep 8w"
    #[arg(long, value_name = "SCHEDULE")]
    backups: BackupSchedule,
    /// How far back point-in-time recovery must reach
    #[arg(long, value_name = "TIME")]
    recovery_window: RecoveryWindow,
    #[command(flatten)]
    location: LocationArgs,
}

pub fn run(args: &ExpireArgs) -> anyhow::Result<()> {
    let archive = super::archive::open(&args.location, &args.cluster)?;
    let Expired { deleted, listed } =
        expire(&archive, &args.backups, args.recovery_window, WallTime::now().into(), &Progress::default())?;
    println!("{deleted} deleted; {listed} listed for deletion after 24 hours");
    Ok(())
}
