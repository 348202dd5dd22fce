//! `pgstead backup fetch`: a restore into a plain data directory, without a deployment. It writes nothing to the repository.

use anyhow::{Context, ensure};
use pgstead_backups::{
    Catalog, Error, FetchedSettings, Plan, Progress, Unfinished, discard_unfinished, fetch, plan_across,
};
use pgstead_cli::{LocationArgs, Output, TargetArgs};
use pgstead_types::backups::Target;
use pgstead_types::{BackupId, Bytes};
use pgstead_types::{Processor, majors};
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
    /// Start from this backup, with any target [default: the newest one before the target]
    #[arg(long, value_name = "ID")]
    from_backup: Option<BackupId>,
}

pub fn run(args: &FetchArgs, output: Output) -> anyhow::Result<()> {
    let (into, shown) = (&pgstead_nofollow::resolve_trusted(&args.into), args.into.display());
    let archive = super::archive::open(&args.location, &args.cluster)?;
    let target = args.target.body().target().map_err(anyhow::Error::msg)?.unwrap_or(Target::Latest);
    let catalog = Catalog::read(&archive)?;
    let (archive, catalog, mut plan) = plan_across(archive, catalog, &target)?;
    if let Some(backup) = args.from_backup {
        plan = plan.starting_from(&catalog, backup)?;
    }
    if let Some(origin) = catalog.upgrade_after(plan.backup.id) {
        anyhow::bail!(
            "the backup for this target is from before the upgrade at {}, and a fetch runs no Postgres to convert it; \
             use `pgstead cluster restore` on a host with Postgres {} and {}",
            origin.at,
            origin.from_major,
            origin.to_major
        );
    }
    // Use the cluster's newest spec only when fetching the latest state. At an earlier point in time, the cluster may have had other
    // Postgres settings.
    let spec = if target == Target::Latest { archive.newest_spec()? } else { None };

    let progress = &Progress::default();
    let mut backup = match Unfinished::find(into).filter(|begun| begun.cluster == archive.cluster) {
        Some(begun) if args.from_backup.is_some_and(|chosen| chosen != begun.backup) => {
            discard_unfinished(into, progress).map(|()| plan.backup.id)?
        }
        // Resume with the backup of the interrupted fetch, even if a newer backup has been taken since.
        Some(begun) => begun.backup,
        None => prepare(into, &plan).map(|()| plan.backup.id)?,
    };

    let (running, ended) = channel::<()>();
    let restored = std::thread::scope(|scope| {
        let _running = running;
        scope.spawn(move || {
            while ended.recv_timeout(TELL_EVERY) == Err(RecvTimeoutError::Timeout) {
                if output == Output::Table {
                    eprintln!("{}", progress.done());
                }
            }
        });
        // This loop ends, because each retry of the fetch begins with an older backup than the attempt before it.
        loop {
            match fetch(&archive, backup, plan.stop, spec.as_ref(), into, progress) {
                Err(Error::NeedsOlderBackup { why, older }) => {
                    eprintln!("Warning: {why}. The fetch starts again from backup {}.", older.backup);
                    discard_unfinished(into, progress)?;
                    backup = older.backup;
                }
                fetched => break fetched,
            }
        }
    });
    let settings = restored.with_context(|| {
        format!("{shown} is incomplete; run the command again to resume, or empty the directory to start over")
    })?;

    // Print with one write. A reader such as `head -1` could otherwise close the pipe between two lines.
    let text = match output {
        Output::Table => describe(args, &plan, &settings),
        Output::Json => format!(
            "{:#}\n",
            serde_json::json!({
                "cluster": archive.cluster,
                "directory": shown.to_string(),
                "backup": backup,
                "moment": plan.moment.to_string(),
                "position": plan.stop.lsn,
                "timeline": plan.stop.timeline,
                "postgres_major": plan.backup.postgres_major,
                "processor": plan.backup.processor,
                "settings": settings.applied,
                "settings_commented_out": settings.commented_out,
            })
        ),
    };
    print!("{text}");
    Ok(())
}

fn describe(args: &FetchArgs, plan: &Plan, settings: &FetchedSettings) -> String {
    let shown = args.into.display();
    let mut text =
        format!("{shown} has {} as it was at {}. Replay ends at {}.\n", args.cluster, plan.moment, plan.stop.lsn);
    if let Some(libraries) = settings.applied.get("shared_preload_libraries") {
        text += &format!("Postgres will load these libraries, and start their background workers: {libraries}.\n");
    }
    if !settings.commented_out.is_empty() {
        let names: Vec<&str> = settings.commented_out.keys().map(String::as_str).collect();
        text += &format!("These settings of the cluster are only comments in postgresql.conf: {}.\n", names.join(", "));
    }
    let (major, processor) = (plan.backup.postgres_major, &plan.backup.processor);
    if *processor != Processor::OWN {
        text += &format!(
            "Start it only on a host with the processor {processor}. On this one, some indexes would miss rows.\n"
        );
    }
    if !majors::KNOWN.contains(&major) {
        text += &format!(
            "pgstead does not know Postgres {major}. Set the limits in postgresql.conf as pg_controldata shows them.\n"
        );
    }
    text += &format!("Next, as the directory's owner and with Postgres {major}: pg_ctl -D {shown} start\n");
    text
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
