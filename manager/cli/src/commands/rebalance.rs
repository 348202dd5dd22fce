//! `pgstead rebalance`: shows the controller's plan, and requests its steps one after another.

use crate::exit::Failure;
use crate::screen::Screen;
use crate::wait;
use pgstead_api::client::Client;
use pgstead_api::view::{RebalanceAction, RebalanceStepView, RebalanceView};
use pgstead_api::{MoveBody, SwitchoverBody};
use std::time::Duration;

pub async fn show(client: &Client, screen: &mut Screen<'_>) -> Result<RebalanceView, Failure> {
    let plan = client.plan_rebalance().await?;
    screen.show(&plan, |plan, _| {
        let steps = plan.steps.iter().enumerate().map(|(before, step)| format!("{}. {}", before + 1, describe(step)));
        let none = plan.steps.is_empty().then(|| "nothing to rebalance".to_string());
        steps.chain(none).chain(plan.notes.iter().cloned()).collect::<Vec<_>>().join("\n")
    })?;
    Ok(plan)
}

pub async fn run(timeout: Duration, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    for step in show(client, screen).await?.steps {
        let (cluster, member) = (step.cluster.id.to_string(), step.member.id.to_string());
        if let Some(what) = find_loss(&step, client).await? {
            let text = format!(
                "{} may have {what} by now, so the rest of the plan is dropped; run the command again",
                step.cluster.name
            );
            return Err(Failure::new(crate::exit::Exit::Refused, text));
        }
        let accepted = match step.action {
            RebalanceAction::Switchover => {
                client.switchover(&cluster, &SwitchoverBody { to: Some(member), ..Default::default() }, None).await?
            }
            RebalanceAction::Move => {
                client.move_member(&cluster, &MoveBody { member, to: Some(step.to.node.name.clone()) }).await?
            }
        };
        wait::for_end(client, accepted.operation, timeout, screen).await?;
        screen.note(&format!("done: {}", describe(&step)))?;
    }
    Ok(())
}

/// The plan has excluded these losses, but an earlier step may have taken hours.
async fn find_loss(step: &RebalanceStepView, client: &Client) -> Result<Option<&'static str>, Failure> {
    Ok(match step.action {
        RebalanceAction::Switchover => {
            let check =
                super::leaders::check_awake(&step.cluster.id.to_string(), Some(&step.member.name), client).await?;
            check.findings.iter().any(|finding| finding.code.is_about_unlogged_rows()).then_some("unlogged rows")
        }
        RebalanceAction::Move => {
            client.snapshots().await?.iter().any(|one| one.member.id == step.member.id).then_some("snapshots")
        }
    })
}

fn describe(step: &RebalanceStepView) -> String {
    let [from, to] = [&step.from, &step.to]
        .map(|share| format!("{} {}% to {}%", share.node.name, share.before_percent, share.after_percent));
    match step.action {
        RebalanceAction::Switchover => {
            format!("switch {} over to {} ({from}, {to})", step.cluster.name, step.member.name)
        }
        RebalanceAction::Move => format!("move {} to {} ({from}, {to})", step.member.name, step.to.node.name),
    }
}
