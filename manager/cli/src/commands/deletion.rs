//! `pgstead cluster delete` and `undelete`.

use super::dialog::{finish, type_the_name};
use crate::args::WaitArgs;
use crate::exit::Failure;
use crate::screen::Screen;
use pgstead_api::client::Client;
use pgstead_api::view::ClusterView;
use std::time::Duration;

/// `keep`: for so long it can be given back. `None`: all of it goes at once.
pub async fn delete(
    name: &str,
    keep: Option<Duration>,
    yes: bool,
    wait: WaitArgs,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let cluster = client.cluster(name).await?;
    if !yes {
        confirm(&cluster, keep, screen)?;
    }
    // By id: a new cluster of the same name is not the one that was looked at.
    let id = cluster.id.to_string();
    let (accepted, done) = match keep {
        Some(keep) => (client.delete_cluster_for_now(&id, keep).await?, stopped(&cluster.name)),
        None => (client.delete_cluster(&id, None).await?, format!("cluster {} is deleted", cluster.name)),
    };
    finish(client, &accepted, wait, screen, &done).await
}

pub async fn undelete(name: &str, wait: WaitArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let accepted = client.undelete_cluster(name).await?;
    finish(client, &accepted, wait, screen, &format!("cluster {name} is back and serving")).await
}

fn stopped(name: &str) -> String {
    format!(
        "cluster {name} is deleted: it is stopped, and its data is kept until the time shown by `pgstead cluster \
         show {name}`. `pgstead cluster undelete {name}` brings it back; `pgstead cluster delete {name} --now` \
         removes it permanently"
    )
}

/// Lets a person type the name, so that the wrong terminal or a slip deletes nothing.
fn confirm(cluster: &ClusterView, keep: Option<Duration>, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let (name, count) = (&cluster.name, cluster.members.len());
    let text = match keep {
        Some(_) => format!(
            "This stops cluster {name} and its {count} members. `pgstead cluster undelete {name}` can bring it back \
             until its retention period ends; then all its data is removed."
        ),
        None => format!("This permanently deletes cluster {name}, its {count} members and all their data."),
    };
    type_the_name(name, &text, "deleting", screen)
}
