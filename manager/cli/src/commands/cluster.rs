//! `pgstead cluster`.

use super::dialog::finish;
use super::{connection, deletion, leaders, objects, restore, rollback, update};
use crate::args::ClusterCommands;
use crate::exit::Failure;
use crate::screen::Screen;
use crate::{render, spec, wait};
use pgstead_api::ForkCluster;
use pgstead_api::client::Client;

pub async fn run(command: &ClusterCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    match command {
        ClusterCommands::Create { args, follow_repository: Some(source), delay, .. } => {
            super::follow_repository::create(args, source, *delay, client, screen).await
        }
        ClusterCommands::Adopt(_) => Err(Failure::usage("only the program pgstead adopts, on the server's host")),
        ClusterCommands::Demote(args) => super::handover::demote(args, client, screen).await,
        ClusterCommands::Follow(args) => super::handover::follow(args, client, screen).await,
        ClusterCommands::Create { args, follow: Some(directory), .. } => {
            super::handover::create(args, directory, client, screen).await
        }
        ClusterCommands::Create { args, .. } => {
            let spec = spec::read(args, screen.input)?;
            if screen.rehearses {
                return super::update::show_creation(&spec, client, screen).await;
            }
            let accepted = client.create_cluster(&spec).await?;
            accepted.warnings.iter().try_for_each(|warning| screen.warn(warning))?;
            if !(spec.backups.is_default() && spec.recovery_window.is_default()) {
                super::removal::note_policy(&spec, screen)?;
            }
            let mut done = format!(
                "cluster {0} serves; `pgstead cluster connection {0}` prints how to connect, and `pgstead psql {0}` \
                 opens a session",
                spec.name
            );
            if spec.lacks_backups() {
                done += &format!(
                    "\nIt has no backups until you run `pgstead cluster update {} --repository NAME`",
                    spec.name
                );
            }
            finish(client, &accepted, args.wait, screen, &done).await
        }
        ClusterCommands::Fork(args) => {
            let fork = ForkCluster {
                id: None,
                name: args.name.clone(),
                members: args.members,
                member: args.member.clone(),
                snapshot: args.snapshot.map(|snapshot| snapshot.to_string()),
                keep_passwords: args.keep_passwords,
                new_system_identifier: args.new_system_identifier,
                at: args.at.map(|time| time.to_string()),
            };
            let asked = client.fork_cluster(&args.source, &fork);
            let accepted = wait::for_answer(client, &args.source, asked, screen).await?;
            let done = format!(
                "cluster {0} serves, with the data of {1}; `pgstead cluster connection {0}` prints how to connect",
                args.name, args.source
            );
            finish(client, &accepted, args.wait, screen, &done).await
        }
        ClusterCommands::Recover(args) => super::recover::run(args, client, screen).await,
        ClusterCommands::Rollback(args) => rollback::run(args, client, screen).await,
        ClusterCommands::Upgrade(args) => super::upgrade::run(args, client, screen).await,
        ClusterCommands::Restore(args) => restore::to_new_cluster(args, client, screen).await,
        ClusterCommands::Import { import, create } => super::import::run(import, create, client, screen).await,
        ClusterCommands::Promote(args) => super::promote::run(args, client, screen).await,
        ClusterCommands::Verify { name } => super::link::verify("clusters", name, client, screen).await,
        ClusterCommands::List { project } => {
            let all = super::project::clusters(project.as_deref(), client).await?;
            screen.show(&all, |all, width| render::clusters(all, width))
        }
        ClusterCommands::Show { name } => screen.show(&client.cluster(name).await?, render::cluster),
        ClusterCommands::Delete { name, keep, now, yes, wait } => {
            deletion::delete(name, (!now).then_some(*keep), *yes, *wait, client, screen).await
        }
        ClusterCommands::Pause { name, args } => super::pause::pause(Some(name), args, client, screen).await,
        ClusterCommands::Resume { name } => super::pause::resume(Some(name), client, screen).await,
        ClusterCommands::Sleep { name } => screen.line(&client.sleep_cluster(name).await?, |cluster| {
            format!("cluster {} is asleep; the next login wakes it", cluster.name)
        }),
        ClusterCommands::Wake { name } => {
            screen.line(&client.wake_cluster(name).await?, |cluster| format!("cluster {} is awake", cluster.name))
        }
        ClusterCommands::Undelete { name, wait } => deletion::undelete(name, *wait, client, screen).await,
        ClusterCommands::Update(args) => update::run(args, client, screen).await,
        ClusterCommands::Restart { name, in_window, now, dry_run, cancel, wait, yes: _ } => {
            if *dry_run {
                return super::sessions::show_restart(name, *now, client, screen).await;
            }
            if *cancel {
                let cancelled = client.cancel_restart(name).await?;
                return screen.show(&cancelled, |_, _| format!("the restart of {name} is cancelled"));
            }
            if *in_window {
                let accepted = client.plan_restart(name).await?;
                return screen.show(&accepted, |accepted, _| {
                    let operation = accepted.operation;
                    format!(
                        "planned for the next maintenance window; follow it with `pgstead operation wait {operation}`"
                    )
                });
            }
            leaders::say_what_is_emptied(name, client, screen).await?;
            let accepted = match now {
                true => client.restart_cluster_now(name).await?,
                false => client.restart_cluster(name, None).await?,
            };
            finish(client, &accepted, *wait, screen, &format!("every member of {name} was restarted")).await
        }
        ClusterCommands::Switchover(args) => leaders::switchover(args, client, screen).await,
        ClusterCommands::Failover(args) => leaders::failover(args, client, screen).await,
        ClusterCommands::Connection(args) => connection::run(args, client, screen).await,
        ClusterCommands::Clients(args) => super::clients::run(args, client, screen).await,
        ClusterCommands::Sessions(args) => super::sessions::run(args, client, screen).await,
        ClusterCommands::Certificate(command) => super::certificate::run(command, client, screen).await,
        ClusterCommands::Password(args) => objects::password(args, client, screen).await,
    }
}
