//! `pgstead node maintain`: prepares a host for a reboot, and waits for its return.

use super::dialog::show_check;
use crate::args::MaintainArgs;
use crate::exit::Failure;
use crate::screen::Screen;
use crate::wait;
use pgstead_api::client::{Client, ClientError};
use pgstead_api::view::{NodeView, OperationView};
use pgstead_types::record::OperationKind;
use pgstead_types::{ClusterId, FindingCode, OperationId};
use std::ops::ControlFlow;

/// Progress is one line.
const REASONS_SHOWN: usize = 3;

pub(super) async fn run(args: &MaintainArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let name = &args.name;
    if args.cancel {
        client.cancel_maintenance(name).await?;
        return screen.show(&client.node(name).await?, |node, _| format!("{} is not in maintenance", node.name));
    }
    let mut earlier: Vec<OperationId> = Vec::new();
    if args.done {
        client.finish_maintenance(name).await?;
        let node = client.node(name).await?;
        let nodes = client.nodes().await?;
        if let Some(holder) = nodes.iter().find(|other| other.id != node.id && other.maintenance.is_some()) {
            return screen.show(&node, |node, _| {
                format!(
                    "{0} is not in maintenance, but {1} is; `pgstead node maintain {1} --done` ends that",
                    node.name, holder.name
                )
            });
        }
    } else {
        let check = client.check_maintenance(name).await?;
        if args.dry_run {
            return show_check(check, &format!("the maintenance of {name}"), screen);
        }
        let operations = client.operations().await?;
        earlier.extend(operations.iter().filter(|operation| operation.ended()).map(|operation| operation.id));
        client.begin_maintenance(name).await?;
        check.warnings.iter().try_for_each(|warning| screen.warn(warning))?;
    }
    if args.wait.no_wait {
        return screen.show(&client.node(name).await?, |node, _| {
            format!("started; follow it with `pgstead node show {}`", node.name)
        });
    }
    let look = async || look_at(client, args, &earlier).await;
    let afterwards = format!(
        "`pgstead node show {name}` says what it waits for, and `pgstead node maintain {name} --cancel` gives it up"
    );
    let node = wait::until(look, args.wait.timeout, &afterwards, screen).await?;
    if !args.done {
        let failures = failures_on(client, &node, &earlier).await;
        failures.iter().try_for_each(|failure| screen.warn(failure))?;
    }
    let has_lock = node.maintenance.as_ref().is_some_and(|held| !held.returning);
    if has_lock == args.done {
        return Err(Failure::failed(format!(
            "another command has changed the maintenance of {name}; see `pgstead events`"
        )));
    }
    screen.show(&node, |node, _| match args.done {
        true => format!("{} is in service, and the next host can begin its maintenance", node.name),
        false => format!("{0} may go down now. When it is back, run `pgstead node maintain {0} --done`", node.name),
    })
}

async fn look_at(
    client: &Client,
    args: &MaintainArgs,
    earlier: &[OperationId],
) -> Result<ControlFlow<NodeView, String>, ClientError> {
    let node = client.node(&args.name).await?;
    let failures = if args.done { Vec::new() } else { failures_on(client, &node, earlier).await };
    Ok(match (judge(node, args.done), failures.last()) {
        (ControlFlow::Continue(waits), Some(failure)) => ControlFlow::Continue(format!("{waits}; {failure}")),
        (judged, _) => judged,
    })
}

/// The controller repeats a failed hand-over, so the findings do not show it. The wait goes on if the operations cannot be read.
async fn failures_on(client: &Client, node: &NodeView, earlier: &[OperationId]) -> Vec<String> {
    let operations = client.operations().await.unwrap_or_default();
    let clusters: Vec<ClusterId> = node.members.iter().map(|held| held.cluster.id).collect();
    failed_hand_overs(&operations, &clusters, earlier)
}

/// `earlier` are the operations that had ended before the command.
fn failed_hand_overs(operations: &[OperationView], clusters: &[ClusterId], earlier: &[OperationId]) -> Vec<String> {
    operations
        .iter()
        .filter(|it| it.kind == OperationKind::Switchover && !it.cancelled)
        .filter(|it| clusters.contains(&it.cluster.id) && !earlier.contains(&it.id))
        .filter_map(|it| it.failure.as_ref().map(|why| format!("a hand-over of {} failed: {why}", it.cluster.name)))
        .collect()
}

/// Only the controller's answer counts. Another node's record may be old.
fn judge(node: NodeView, is_done: bool) -> ControlFlow<NodeView, String> {
    let is_over = node.maintenance.as_ref().is_none_or(|held| held.may_go || held.returning != is_done);
    if is_over && node.observed.is_some() {
        return ControlFlow::Break(node);
    }
    let waits = node.findings.iter().filter(|finding| finding.code == FindingCode::MaintenanceWaits);
    let reasons = Vec::from_iter(waits.take(REASONS_SHOWN).map(|finding| finding.message.as_str()));
    ControlFlow::Continue(if reasons.is_empty() {
        "waiting for the controller".to_string()
    } else {
        reasons.join("; ")
    })
}

#[cfg(test)]
mod tests {
    use super::{ClusterId, OperationId, OperationKind, OperationView, failed_hand_overs};
    use pgstead_api::view::{ClusterRef, OperationStateView};

    #[test]
    fn a_hand_over_that_fails_during_the_command_is_named_with_its_reason() {
        let (id, cluster) = (OperationId::default(), ClusterId::default());
        let operations = [OperationView {
            id,
            kind: OperationKind::Switchover,
            member_action: None,
            recovers_tables: false,
            cluster: ClusterRef { id: cluster, name: "app".to_string() },
            started_at: String::new(),
            state: OperationStateView::Failed,
            ended_at: None,
            failure: Some("app-3 leads instead of app-1".to_string()),
            cancelled: false,
            progress: None,
        }];
        let said = failed_hand_overs(&operations, &[cluster], &[]);
        assert_eq!(said, ["a hand-over of app failed: app-3 leads instead of app-1"]);
        assert!(failed_hand_overs(&operations, &[cluster], &[id]).is_empty());
        assert!(failed_hand_overs(&operations, &[], &[]).is_empty());
    }
}
