//! `pgstead node maintain`: prepares a host for a reboot, and waits for its return.

use super::dialog::show_check;
use crate::args::MaintainArgs;
use crate::exit::Failure;
use crate::screen::Screen;
use crate::wait;
use pgstead_api::client::{Client, ClientError};
use pgstead_api::view::NodeView;
use pgstead_types::FindingCode;
use std::ops::ControlFlow;

/// Progress is one line.
const REASONS_SHOWN: usize = 3;

pub(super) async fn run(args: &MaintainArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let name = &args.name;
    if args.cancel {
        client.cancel_maintenance(name).await?;
        return screen.show(&client.node(name).await?, |node, _| format!("{} is not in maintenance", node.name));
    }
    if args.done {
        client.finish_maintenance(name).await?;
    } else {
        let check = client.check_maintenance(name).await?;
        if args.dry_run {
            return show_check(check, &format!("the maintenance of {name}"), screen);
        }
        client.begin_maintenance(name).await?;
        check.warnings.iter().try_for_each(|warning| screen.warn(warning))?;
    }
    if args.wait.no_wait {
        return screen.show(&client.node(name).await?, |node, _| {
            format!("started; follow it with `pgstead node show {}`", node.name)
        });
    }
    let look = async || Ok::<_, ClientError>(judge(client.node(name).await?, args.done));
    let afterwards = format!(
        "`pgstead node show {name}` says what it waits for, and `pgstead node maintain {name} --cancel` gives it up"
    );
    let node = wait::until(look, args.wait.timeout, &afterwards, screen).await?;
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
