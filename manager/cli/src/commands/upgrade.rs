//! `pgstead cluster upgrade`: begins, watches, cancels or undoes a major upgrade.

use super::dialog::{finish, type_the_name};
use super::undo;
use crate::args::UpgradeArgs;
use crate::exit::Failure;
use crate::render::upgrades::{describe_obstacles, describe_upgrade};
use crate::screen::Screen;
use crate::wait;
use pgstead_api::UpgradeBody;
use pgstead_api::client::Client;
use pgstead_api::minor_upgrade::MinorUpgradeBody;
use pgstead_api::view::{ClusterView, UpgradeView};
use pgstead_types::upgrades::{MAX_PAUSE_DEFAULT, UpgradeKind};

pub async fn run(args: &UpgradeArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let name = &args.name;
    if args.minor {
        let asked = MinorUpgradeBody {
            undo: args.undo,
            rehearse: args.rehearse,
            image: args.image.clone(),
            allow_collation_change: args.allow_collation_change,
        };
        return super::minor_upgrade::run(name, &asked, args.wait, client, screen).await;
    }
    if args.undo && args.rehearse {
        return Err(Failure::usage(
            "only the undo of a minor upgrade can be rehearsed; add --minor, or leave out --rehearse",
        ));
    }
    if args.cancel {
        let cancelled = client.cancel_upgrade(name).await?;
        return screen.show(&cancelled, |_, _| format!("cancelled; {name} keeps its version and its data"));
    }
    if args.to.is_none() && args.image.is_none() && !args.undo {
        if args.rehearse || args.in_window || args.reindex || args.yes || args.max_pause.is_some() {
            return Err(Failure::usage("the new version is missing; add it, as in --to 17"));
        }
        return screen.show(&client.last_upgrade(name).await?, |view, _| describe_upgrade(view));
    }
    let cluster = client.cluster(name).await?;
    // Use the id, because another cluster takes the name.
    let id = cluster.id.to_string();
    let last = client.last_upgrade(&id).await.ok();
    let is_running = last.as_ref().is_some_and(|last| last.progress.is_some());
    if args.dry_run && args.undo {
        return undo::show_dry_run(&cluster.name, &client.check_upgrade_undo(&id).await?, screen);
    }
    if args.undo && !is_running {
        confirm_undo(args, &cluster, last.as_ref(), client, screen).await?;
    }
    let has_image = args.image.is_some() && args.image == cluster.spec.image;
    let to = args.to.or(has_image.then_some(cluster.postgres_major));
    // A repeated command may find its upgrade finished.
    if let Some(done) = last.filter(|last| !is_running && last.pause_ms.is_some() && Some(last.to) == to)
        && done.cluster.id == cluster.id
    {
        return screen.show(&done, |view, _| describe_upgrade(view));
    }
    let target = match to {
        Some(to) => (to > cluster.postgres_major).then(|| format!("Postgres {to}")),
        None => args.image.as_ref().map(|image| format!("the Postgres of image {image}")),
    };
    if let Some(target) = target.filter(|_| !args.yes && !args.rehearse && !is_running) {
        type_the_name(&cluster.name, &describe_plan(args, &cluster, &target), "upgrading", screen)?;
    }
    let body = UpgradeBody {
        to: args.to,
        image: args.image.clone(),
        rehearse: args.rehearse,
        max_pause_ms: args.max_pause.map(|pause| u32::try_from(pause.as_millis()).unwrap_or(u32::MAX)),
        in_window: args.in_window,
        reindex: args.reindex,
        online: args.online,
        way_back: args.way_back,
        undo: args.undo,
        accept_data_loss: args.accept_data_loss,
    };
    let accepted = client.upgrade(&id, &body).await?;
    if args.wait.no_wait {
        return finish(client, &accepted, args.wait, screen, "").await;
    }
    let Err(mut failure) = wait::for_end(client, accepted.operation, args.wait.timeout, screen).await else {
        return screen.show(&client.last_upgrade(&id).await?, |view, _| describe_upgrade(view));
    };
    if let Ok(view) = client.last_upgrade(&id).await
        && let Some(why) = view.failure.as_ref().filter(|_| view.operation == accepted.operation)
    {
        if !view.obstacles.is_empty() {
            screen.show(&view, |view, _| describe_obstacles(view).join("\n"))?;
        }
        failure.message = format!("{} stays on Postgres {}: {why}", cluster.name, view.from);
    }
    Err(failure)
}

/// A first undo has its consent in `--accept-loss`, or loses no write. It asks only at a terminal, and only if more changes than the
/// version.
async fn confirm_undo(
    args: &UpgradeArgs,
    cluster: &ClusterView,
    last: Option<&UpgradeView>,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let name = &cluster.name;
    let check = undo::announce(name, client.check_upgrade_undo(&cluster.id.to_string()).await, screen)?;
    if args.yes {
        return Ok(());
    }
    // Repeating the other forms only watches. Repeating an undo would hide writes again, so that needs a confirmation.
    if let Some(undone) = last.filter(|last| last.kind == UpgradeKind::Undo && last.failure.is_none()) {
        let plan = format!(
            "The last undo has brought {name} to Postgres {}. Another one returns it to {}, without the writes since.",
            undone.to, undone.from
        );
        return type_the_name(name, &plan, "a second undo of", screen);
    }
    let changes_more = check
        .filter(|check| args.accept_data_loss || !check.hides_writes)
        .is_some_and(|check| check.differences.iter().any(|one| !["postgres", "image"].contains(&one.name.as_str())));
    match changes_more && screen.asks {
        true => type_the_name(name, "The undo gives these keys their earlier values.", "an undo of", screen),
        false => Ok(()),
    }
}

fn describe_plan(args: &UpgradeArgs, cluster: &ClusterView, target: &str) -> String {
    format!(
        "pgstead rehearses the upgrade of {} to {target} on a fork. If that passes, writes pause for at most \
         about {} s, and all sessions end. Unlogged tables are emptied. The old cluster is kept, so the pools need \
         space for {} more members.",
        cluster.name,
        args.max_pause.unwrap_or(MAX_PAUSE_DEFAULT).as_secs(),
        cluster.members.len()
    )
}
