//! `pgstead cluster create --follow`, `cluster demote` and `cluster follow`.

use super::dialog::{finish, type_the_name};
use crate::args::{CreateArgs, DemoteArgs, FollowArgs};
use crate::exit::Failure;
use crate::screen::Screen;
use crate::{follower_files, spec, wait};
use pgstead_api::client::Client;
use pgstead_api::view::{CreateStandbyCluster, FollowSource, FollowerView};
use pgstead_types::Tick;
use std::path::Path;
use std::time::Duration;

/// No side takes writes during this wait, so it polls often.
const POLL: Duration = Duration::from_millis(50);

pub async fn create(
    args: &CreateArgs,
    directory: &Path,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let body =
        CreateStandbyCluster { spec: spec::read(args, screen.input)?, credentials: follower_files::read(directory)? };
    let accepted = client.create_standby_cluster(&body).await?;
    let done = format!("cluster {} follows {}, and serves reads", body.spec.name, body.credentials.cluster);
    finish(client, &accepted, args.wait, screen, &done).await
}

pub async fn demote(args: &DemoteArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let DemoteArgs { name, to, .. } = args;
    if !args.yes {
        let mut text = format!("{name} stops taking writes. No side takes them until you promote {to}.");
        if to.parse::<pgstead_types::ClusterId>().is_ok() {
            text += " pgstead cannot ask that cluster. Check its id, and that it gets WAL from the repository.";
        }
        type_the_name(name, &text, "demoting", screen)?;
    }
    let is_follower = client.followers(name).await?.iter().any(|follower| follower.name == *to);
    let accepted = client.demote_cluster(name, to).await?;
    if args.wait.no_wait || !is_follower {
        let done = format!(
            "{name} is demoted; promote {to} now. pgstead has not asked that cluster. If it does not exist, `pgstead cluster promote \
             {name} --accept-loss` takes the demotion back"
        );
        return finish(client, &accepted, args.wait, screen, &done).await;
    }
    wait::for_end(client, accepted.operation, args.wait.timeout, screen).await?;
    screen.note(&format!("{name} is sealed; waiting until {to} has its last WAL"))?;
    screen.show(&await_last_wal(args, client).await?, |follower, _| {
        let next = match follower.standby_cluster {
            Some(id) => format!("Run `pgstead cluster promote {id}` in its deployment"),
            None => "Run `SELECT pg_promote()` there".to_string(),
        };
        format!("{name} is demoted, and {to} has every commit. {next}")
    })
}

/// Plain Postgres knows no seal, so this answer is its operator's only proof.
async fn await_last_wal(args: &DemoteArgs, client: &Client) -> Result<FollowerView, Failure> {
    let (DemoteArgs { name, to, .. }, began) = (args, Tick::now());
    while Tick::now().since(began) < args.wait.timeout {
        let has_all = |one: &FollowerView| one.seal.is_some() && one.flushed > one.seal;
        if let Some(follower) = client.followers(name).await?.into_iter().find(has_all) {
            return Ok(follower);
        }
        tokio::time::sleep(POLL).await;
    }
    Err(Failure::failed(format!(
        "{name} is demoted, but {to} has not confirmed its last WAL; check that {to} runs, and repeat this command before you promote it"
    )))
}

pub async fn follow(args: &FollowArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let credentials = follower_files::read(&args.directory)?;
    let (name, source) = (&args.name, credentials.cluster.clone());
    if args.accept_data_loss && !args.yes {
        let text = format!("{name} stops taking writes, and loses every commit that its source {source} lacks.");
        type_the_name(name, &text, "overwriting", screen)?;
    }
    let cluster =
        client.follow_source(name, &FollowSource { credentials, accept_data_loss: args.accept_data_loss }).await?;
    screen.show(&cluster, |_, _| {
        format!("{name} is a standby cluster of {source}; `pgstead cluster show {name}` shows its lag")
    })
}
