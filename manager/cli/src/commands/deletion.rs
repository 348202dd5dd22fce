//! `pgstead cluster delete` and `undelete`.

use super::dialog::{finish, type_the_name};
use crate::args::WaitArgs;
use crate::exit::Failure;
use crate::render;
use crate::screen::Screen;
use pgstead_api::client::Client;
use pgstead_api::view::ClusterView;
use pgstead_types::EventKind;
use pgstead_types::text::counted;
use std::time::Duration;

/// Deletes a cluster. With `keep`, it can be undeleted for that time. Without it, the volumes are deleted at once.
pub async fn delete(
    name: &str,
    keep: Option<Duration>,
    yes: bool,
    wait: WaitArgs,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let cluster = client.cluster(name).await?;
    let earlier = earlier_warnings(&cluster, client).await?;
    earlier.iter().try_for_each(|warning| screen.warn(warning))?;
    if let Ok(upgrade) = client.last_upgrade(name).await
        && let Some(kept) = upgrade.kept.filter(|kept| kept.id != cluster.id)
    {
        screen.warn(&format!(
            "{0}, which an upgrade has kept, stays; `pgstead cluster delete {0} --purge` removes it",
            kept.name
        ))?;
    }
    if !yes {
        confirm(&cluster, keep, screen)?;
    }
    // Use the id, so that a new cluster with the same name is not deleted instead.
    let id = cluster.id.to_string();
    let (accepted, done) = match keep {
        Some(keep) => (client.delete_cluster_for_now(&id, keep).await?, stopped(&cluster.name, keep)),
        None => (client.delete_cluster(&id, None).await?, format!("cluster {} is deleted", cluster.name)),
    };
    let name = &cluster.name;
    let remedy = keep.map(|_| format!(". To complete the backup, repair it and run `pgstead cluster undelete {name}`"));
    for warning in &accepted.warnings {
        screen.warn(&format!("{warning}{}", remedy.as_deref().unwrap_or_default()))?;
    }
    finish(client, &accepted, wait, screen, &done).await
}

/// For a cluster that is deleted and kept: the repositories that were incomplete when it was stopped.
async fn earlier_warnings(cluster: &ClusterView, client: &Client) -> Result<Vec<String>, Failure> {
    if cluster.deleted_until.is_none() {
        return Ok(Vec::new());
    }
    let events = client.events(None, Some(&cluster.id.to_string()), Duration::ZERO).await?.events;
    let since_deletion = events.into_iter().rev().take_while(|event| event.kind != EventKind::ClusterKept);
    Ok(since_deletion
        .filter(|event| event.kind == EventKind::DeletedWithIncompleteBackup)
        .map(|event| event.message)
        .collect())
}

pub async fn undelete(name: &str, wait: WaitArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let accepted = client.undelete_cluster(name).await?;
    finish(client, &accepted, wait, screen, &format!("cluster {name} is back and serving")).await
}

fn stopped(name: &str, keep: Duration) -> String {
    format!(
        "cluster {name} is deleted: it is stopped, and its data is kept for {}. `pgstead cluster undelete {name}` brings it back; \
         `pgstead cluster delete {name} --purge` removes it permanently",
        in_words(keep)
    )
}

/// Spells the unit out, because `3m` can be mistaken for months.
fn in_words(time: Duration) -> String {
    let units = [("day", 86_400_000), ("hour", 3_600_000), ("minute", 60_000), ("second", 1000)];
    let (unit, ms) =
        units.into_iter().find(|(_, ms)| time.as_millis().is_multiple_of(*ms)).unwrap_or(("millisecond", 1));
    let count = time.as_millis() / ms;
    format!("{count} {unit}{}", if count == 1 { "" } else { "s" })
}

/// Makes the user type the cluster's name, so that the wrong terminal or a typing error deletes nothing.
fn confirm(cluster: &ClusterView, keep: Option<Duration>, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let (name, members) = (&cluster.name, counted(cluster.members.len(), "member", "members"));
    let text = match keep {
        Some(keep) => format!(
            "This stops cluster {name} and its {members}. `pgstead cluster undelete {name}` can bring it back \
             for {}; then all its data is removed.",
            in_words(keep)
        ),
        None => format!("This permanently deletes cluster {name}, its {members} and all their data."),
    };
    let reaches = cluster.backups.iter().filter(|_| cluster.deleted_until.is_none());
    let reaches = reaches.map(|one| render::reach_before_deletion(one, cluster.mode));
    let text = std::iter::once(text).chain(reaches).collect::<Vec<_>>().join("\n");
    type_the_name(name, &text, "deleting", screen)
}
