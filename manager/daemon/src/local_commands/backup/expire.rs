//! `pgstead backup expire`: retention for a repository from which the database hosts cannot delete.
//!
//! The retention policy comes from the command line. The policy in the manifests is not trusted, because the database hosts wrote it.

use anyhow::ensure;
use pgstead_backups::{
    Archive, Catalog, Dated, Expired, Progress, Selection, expire, plan_expiry, plan_removal, remove,
};
use pgstead_cli::{LocationArgs, Output, Screen, type_the_name};
use pgstead_types::backups::{BackupSchedule, RecoveryWindow};
use pgstead_types::{BackupId, Bytes, ClusterId, WallTime};
use serde::Serialize;
use std::collections::BTreeSet;

#[derive(clap::Args)]
#[command(
    after_help = "Run it daily. It lists expired objects, and deletes those that were listed at least 24 hours ago.\n\n\
    Example:\n  pgstead backup expire app --backups \"daily keep 14d\" --recovery-window 7d \\\n    \
    --url s3://backups/prod --credentials-file deleter.toml --recovery-key-file far.key"
)]
pub struct ExpireArgs {
    /// Name or id
    cluster: String,
    /// Apply the policy to every cluster that has had this name, as after a rollback
    #[arg(long)]
    all: bool,
    /// The backups that are kept, such as "daily keep 14d, weekly keep 8w". Units: min (or m), h, d, w, mo, y
    #[arg(long, value_name = "SCHEDULE")]
    backups: BackupSchedule,
    /// How far back point-in-time recovery must reach
    #[arg(long, value_name = "TIME")]
    recovery_window: RecoveryWindow,
    /// Delete expired objects at once. This writes no list, so it works on a full store
    #[arg(long)]
    now: bool,
    /// Skip the confirmation prompt of --now
    #[arg(long, requires = "now")]
    yes: bool,
    /// Show what would be deleted and listed, and change nothing
    #[arg(long)]
    dry_run: bool,
    #[command(flatten)]
    location: LocationArgs,
}

/// The result of retention for one cluster.
#[derive(Default, Serialize)]
struct Outcome {
    cluster: ClusterId,
    deleted_bytes: u64,
    listed_bytes: u64,
    deleted_backups: Vec<BackupView>,
    listed_backups: Vec<BackupView>,
    failure: Option<String>,
}

#[derive(Serialize)]
struct BackupView {
    id: BackupId,
    finished_at: String,
}

pub fn run(args: &ExpireArgs, output: Output) -> anyhow::Result<()> {
    args.backups.check_new().map_err(anyhow::Error::msg)?;
    Screen::with_real(output, |screen| {
        let repository = super::archive::open_repository(&args.location, screen.input)?;
        let held = repository.clusters()?;
        let asked = held.iter().filter(|(id, name)| *name == args.cluster || id.to_string() == args.cluster);
        let ids: BTreeSet<ClusterId> = asked.map(|(id, _)| *id).collect();
        let names: BTreeSet<&String> = held.iter().map(|(_, name)| name).collect();
        ensure!(!ids.is_empty(), "the repository has no cluster {:?}; it has {names:?}", args.cluster);
        // Refuse a name that several clusters in the repository have had, unless `--all` is given. One of them may belong to another
        // deployment, with another retention policy.
        ensure!(
            args.all || ids.len() == 1,
            "several clusters were called {}: {}; give an id, or --all if this policy is right for each of them",
            args.cluster,
            ids.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ")
        );

        let run_all =
            |pass: Pass| ids.iter().map(|id| outcome(&repository.archive(*id), args, pass)).collect::<Vec<_>>();
        if args.now && !args.yes && !args.dry_run {
            let plan = describe(&run_all(Pass::Plan), args, Pass::Plan);
            type_the_name(&args.cluster, &plan, "deleting backups of", screen)?;
        }
        let pass = if args.dry_run { Pass::Plan } else { Pass::Apply };
        let outcomes = run_all(pass);
        screen.show(&outcomes, |all, _| describe(all, args, pass))?;
        let failures: Vec<String> = outcomes
            .iter()
            .filter_map(|one| Some(format!("cluster {}: {}", one.cluster, one.failure.as_ref()?)))
            .collect();
        ensure!(failures.is_empty(), "{}", failures.join("; "));
        Ok(())
    })
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Pass {
    Plan,
    Apply,
}

/// Applies retention to one cluster. An error is stored in the outcome, so that the other clusters are still processed.
fn outcome(archive: &Archive, args: &ExpireArgs, pass: Pass) -> Outcome {
    let views = |all: Vec<Dated>| {
        all.into_iter().map(|one| BackupView { id: one.id, finished_at: one.finished.to_string() }).collect()
    };
    match expire_one(archive, args, pass) {
        Ok(expired) => Outcome {
            cluster: archive.cluster,
            deleted_bytes: expired.deleted.0,
            listed_bytes: expired.listed.0,
            deleted_backups: views(expired.deleted_backups),
            listed_backups: views(expired.listed_backups),
            failure: None,
        },
        Err(why) => Outcome { cluster: archive.cluster, failure: Some(format!("{why:#}")), ..Outcome::default() },
    }
}

fn expire_one(archive: &Archive, args: &ExpireArgs, pass: Pass) -> anyhow::Result<Expired> {
    let (schedule, window, now) = (&args.backups, args.recovery_window, WallTime::now().into());
    if !args.now {
        return Ok(match pass {
            Pass::Plan => plan_expiry(&Catalog::read(archive)?, schedule, window, now)?,
            Pass::Apply => expire(archive, schedule, window, now, &Progress::default())?,
        });
    }
    let catalog = Catalog::read(archive)?;
    let removal = plan_removal(&catalog, &Selection::Expired { schedule: schedule.clone(), window, now })?;
    ensure!(!removal.takes_last, "an earlier run has listed the backups that this policy keeps; try again in 24 hours");
    if pass == Pass::Apply {
        remove(archive, &catalog, &removal, &Progress::default())?;
    }
    Ok(Expired {
        deleted: removal.size,
        listed: Bytes(0),
        deleted_backups: removal.backups,
        listed_backups: Vec::new(),
    })
}

fn describe(all: &[Outcome], args: &ExpireArgs, pass: Pass) -> String {
    let [deleted, listed] =
        if pass == Pass::Plan { ["would be deleted", "would be listed"] } else { ["deleted", "listed"] };
    let total = |bytes: fn(&Outcome) -> u64| Bytes(all.iter().map(bytes).sum());
    let mut lines = vec![
        format!(
            "{} {deleted}; {} {listed} for deletion after 24 hours",
            total(|one| one.deleted_bytes),
            total(|one| one.listed_bytes)
        ),
        format!("policy: {}; recovery window {}", args.backups.in_words(), args.recovery_window.in_words()),
    ];
    for one in all {
        lines.push(format!("cluster {}", one.cluster));
        for (what, backups) in [(deleted, &one.deleted_backups), (listed, &one.listed_backups)] {
            lines.extend(
                backups.iter().map(|backup| format!("  backup {} of {} {what}", backup.id, backup.finished_at)),
            );
        }
        lines.extend(one.failure.iter().map(|why| format!("  failed: {why}")));
    }
    lines.join("\n")
}
