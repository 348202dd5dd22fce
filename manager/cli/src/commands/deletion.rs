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
    finish(client, &accepted, wait, screen, &format!("cluster {name} is back and serves")).await
}

fn stopped(name: &str) -> String {
    format!(
        "cluster {name} is deleted: it is stopped, and its data is kept for a while (`pgstead cluster show {name}` says until when); \
         `pgstead cluster undelete {name}` gives it back, `pgstead cluster delete {name} --now` removes it for ever"
    )
}

/// Lets a person type the name, so that the wrong terminal or a slip deletes nothing.
fn confirm(cluster: &ClusterView, keep: Option<Duration>, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let (name, count) = (&cluster.name, cluster.members.len());
    let text = match keep {
        Some(_) => format!(
            "This stops cluster {name} with its {count} members. Until its time is over `pgstead cluster undelete {name}` gives it back; \
             then all its data is removed."
        ),
        None => format!("This deletes cluster {name} with its {count} members and all their data, for ever."),
    };
    type_the_name(name, &text, "deleting", screen)
}
