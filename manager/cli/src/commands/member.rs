//! `pgstead member list`, `move`, `restart`, `stop`, `start`, `rebuild` and `checksums`.

use super::dialog::{finish, show_check};
use super::snapshot_loss::Leaving;
use crate::args::{MemberActionArgs, MemberCommands, WaitArgs};
use crate::exit::{Exit, Failure};
use crate::render;
use crate::screen::Screen;
use pgstead_api::MoveBody;
use pgstead_api::client::Client;
use pgstead_api::view::MemberView;
use pgstead_types::record::MemberAction;

pub async fn run(command: &MemberCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    match command {
        MemberCommands::List { cluster } => {
            let members = match cluster {
                Some(cluster) => client.cluster_members(cluster).await?,
                None => client.members().await?,
            };
            screen.show(&members, |members, width| render::members(members, width))
        }
        MemberCommands::Move { name, to, cancel, yes, wait } => {
            move_to(name, to.as_deref(), *cancel, *yes, *wait, client, screen).await
        }
        MemberCommands::Restart(args) => act(MemberAction::Restart, args, true, client, screen).await,
        MemberCommands::Stop(args) => act(MemberAction::Stop, args, true, client, screen).await,
        MemberCommands::Start(args) => act(MemberAction::Start, args, true, client, screen).await,
        MemberCommands::Checksums(args) => act(MemberAction::Checksums, args, true, client, screen).await,
        MemberCommands::Rebuild { args, yes } => act(MemberAction::Rebuild, args, *yes, client, screen).await,
    }
}

async fn find(name: &str, client: &Client) -> Result<MemberView, Failure> {
    let all = client.members().await?;
    all.into_iter().find(|member| member.name == name || member.id.to_string() == name).ok_or_else(|| {
        Failure::new(
            Exit::NotFound,
            format!("no member {name:?} in this deployment; `pgstead member list` shows all members"),
        )
    })
}

async fn act(
    action: MemberAction,
    args: &MemberActionArgs,
    yes: bool,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let member = find(&args.name, client).await?;
    let (cluster, id, name, verb) = (member.cluster.id.to_string(), member.id.to_string(), &member.name, action.noun());
    if args.cancel {
        if let Some(other) = member.action.filter(|running| *running != action) {
            let (noun, other) = (other.noun(), other.as_str());
            let text = format!(
                "no {verb} of {name} is under way, but a {noun}; `pgstead member {other} {name} --cancel` cancels that"
            );
            return Err(Failure::new(Exit::Refused, text));
        }
        let rest =
            if action == MemberAction::Rebuild { "; if its volume was already deleted, the copy goes on" } else { "" };
        let ended = client.cancel_member_operation(&cluster, &id).await?;
        return screen.show(&ended, |_, _| format!("the {verb} of {name} is cancelled{rest}"));
    }
    let already = match (action, member.stopped, member.action) {
        (MemberAction::Stop, true, None) => Some(format!("{name} is stopped already")),
        (MemberAction::Start, false, None) => Some(format!(
            "{name} is not stopped; if it is down, `pgstead cluster show {}` says why",
            member.cluster.name
        )),
        _ => None,
    };
    if let Some(text) = already {
        return screen.show(&serde_json::json!({ "changed": false }), |_, _| format!("nothing changed: {text}"));
    }
    if action == MemberAction::Rebuild {
        Leaving { members: vec![member.id], name, is_confirmed: yes || args.dry_run }.confirm(client, screen).await?;
    }
    if args.dry_run {
        return show_check(
            client.check_member_action(&cluster, &id, action).await?,
            &format!("the {verb} of {name}"),
            screen,
        );
    }
    let accepted = client.act_on_member(&cluster, &id, action).await?;
    accepted.warnings.iter().try_for_each(|warning| screen.warn(warning))?;
    let done = match action {
        MemberAction::Restart => format!("{name} has restarted"),
        MemberAction::Stop => format!("{name} is stopped until you run `pgstead member start {name}`"),
        MemberAction::Start => format!("{name} runs again"),
        MemberAction::Rebuild => format!("{name} has a new copy of the data"),
        MemberAction::Checksums => format!("{name} has data checksums"),
    };
    finish(client, &accepted, args.wait, screen, &done).await
}

async fn move_to(
    name: &str,
    to: Option<&str>,
    cancel: bool,
    yes: bool,
    wait: WaitArgs,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let member = find(name, client).await?;
    let cluster = member.cluster.id.to_string();
    if cancel {
        let ended = client.cancel_move(&cluster, &member.id.to_string()).await?;
        return screen.show(&ended, |_, _| format!("{} stays where it is", member.name));
    }
    Leaving { members: vec![member.id], name: &member.name, is_confirmed: yes }.confirm(client, screen).await?;
    let body = MoveBody { member: member.id.to_string(), to: to.map(str::to_string) };
    let accepted = client.move_member(&cluster, &body).await?;
    finish(client, &accepted, wait, screen, &format!("{} has been replaced on another node", member.name)).await
}
