//! `pgstead backup fetch`: a restore into a plain data directory, without a deployment. It writes nothing to the repository.

use anyhow::{Context, ensure};
use pgstead_backups::{Catalog, Plan, Progress, Unfinished, plan, restore};
use pgstead_cli::{LocationArgs, TargetArgs};
use pgstead_types::Bytes;
use pgstead_types::backups::Target;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

const TELL_EVERY: Duration = Duration::from_secs(5);

#[derive(clap::Args)]
#[command(after_help = "Without a target it fetches the newest state.\n\n\
    Example:\n  pgstead backup fetch app --url /mnt/backups --recovery-key-file near.key --into /srv/pgdata")]
pub struct FetchArgs {
    /// Name or id
    cluster: String,
    /// The target directory: empty, new, or left by an interrupted fetch. Its owner becomes the owner of the files
    #[arg(long, value_name = "DIR")]
    into: PathBuf,
    #[command(flatten)]
    location: LocationArgs,
    #[command(flatten)]
    target: TargetArgs,
}

pub fn run(args: &FetchArgs) -> anyhow::Result<()> {
    let (into, shown) = (&args.into, args.into.display());
    let archive = super::archive::open(&args.location, &args.cluster)?;
    let target = args.target.body().target().map_err(anyhow::Error::msg)?.unwrap_or(Target::Latest);
    let plan = plan(&archive, &Catalog::read(&archive)?, &target)?;

    let backup = match Unfinished::find(into).filter(|begun| begun.cluster == archive.cluster) {
        // A newer backup may have been taken since.
        Some(begun) => begun.backup,
        None => prepare(into, &plan).map(|()| plan.backup.id)?,
    };

    let progress = &Progress::default();
    let (running, ended) = channel::<()>();
    let restored = std::thread::scope(|scope| {
        let _running = running;
        scope.spawn(move || {
            while ended.recv_timeout(TELL_EVERY) == Err(RecvTimeoutError::Timeout) {
                eprintln!("{}", progress.done());
            }
        });
        restore(&archive, backup, plan.stop, into, progress)
    });
    restored.with_context(|| {
        format!("{shown} is incomplete; run the command again to resume, or empty the directory to start over")
    })?;

    let prepared =
        plan.backup.spec["settings"]["max_prepared_transactions"].as_str().and_then(|count| count.parse::<u32>().ok());
    let settings = format!(
        "# All WAL is in pg_wal. Subscriptions do not run, so they take no changes from the source's publishers.\n\
         restore_command = 'exit 1'\nrecovery_target_timeline = '{}'\nhot_standby = off\nmax_logical_replication_workers = 0\n\
         max_prepared_transactions = {}\nlisten_addresses = ''\ninclude_if_exists = 'pgstead.defaults.conf'\n",
        plan.stop.timeline,
        prepared.unwrap_or(0)
    );
    fs::write(into.join("postgresql.conf"), settings).context("cannot write postgresql.conf")?;
    println!("{shown} has {} as it was at {}. Replay ends at {}.", args.cluster, plan.moment, plan.stop.lsn);
    println!(
        "Next, as the directory's owner and with Postgres {}: pg_ctl -D {shown} start",
        plan.backup.postgres_major
    );
    Ok(())
}

fn prepare(into: &Path, plan: &Plan) -> anyhow::Result<()> {
    let shown = into.display();
    fs::create_dir_all(into).with_context(|| format!("cannot create {shown}"))?;
    ensure!(fs::read_dir(into)?.next().is_none(), "{shown} is not empty; choose an empty directory");
    let (disk, needed) = (rustix::fs::statvfs(into)?, Bytes(plan.backup.contents.size.0 + plan.wal.0));
    let free = Bytes(disk.f_bavail.saturating_mul(disk.f_frsize));
    ensure!(needed <= free, "the restore needs {needed}, and {shown} has {free} free; choose a larger disk");
    fs::set_permissions(into, fs::Permissions::from_mode(0o700))?;
    Ok(())
}
