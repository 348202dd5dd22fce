//! `pgstead cluster rollback`.

use super::dialog::{finish, type_the_name};
use super::undo;
use crate::args::RollbackArgs;
use crate::exit::Failure;
use crate::screen::Screen;
use pgstead_api::RollBackBody;
use pgstead_api::client::Client;

pub async fn run(args: &RollbackArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let name = &args.name;
    if args.cancel {
        let cancelled = client.cancel_rollback(name).await?;
        return screen
            .show(&cancelled, |_, _| format!("the rollback of {name} is cancelled; the cluster is unchanged"));
    }
    let cluster = client.cluster(name).await?;
    // Use the id, because another cluster may take the name meanwhile.
    let id = cluster.id.to_string();
    let done = format!(
        "{0} is back in its earlier state; `pgstead cluster list` shows the cluster that is kept aside, and \
         `pgstead cluster rollback {0} --undo` swaps them again",
        cluster.name
    );
    let done =
        if args.undo { done } else { format!("{done}\n{}", crate::render::no_subscription_workers(&cluster.name)) };
    if args.to.is_none() && !args.undo {
        return super::restore::in_place(&id, args, &done, client, screen).await;
    }
    if args.undo {
        let check = client.check_rollback_undo(&id).await;
        if args.dry_run {
            return undo::show_dry_run(&cluster.name, &check?, screen);
        }
        undo::announce(&cluster.name, check, screen)?;
    }
    let body = RollBackBody {
        snapshot: args.to.map(|snapshot| snapshot.to_string()),
        undo: args.undo,
        keep_as: args.keep_as.clone(),
    };
    if !args.yes {
        let text = match args.to {
            Some(snapshot) => {
                let all = client.snapshots().await?;
                let id = snapshot.to_string();
                let taken = all.iter().find(|held| held.id.to_string() == id).map(|held| held.created_at.clone());
                let taken = taken.ok_or_else(|| {
                    Failure::usage(format!("there is no snapshot {id}; `pgstead snapshot list` shows them"))
                })?;
                format!(
                    "Clients of {} will see its data as of {taken}. Data written after that time is kept aside, and \
                     clients will not see it. The cluster keeps serving while the rollback is prepared, which needs \
                     space for {} more members.",
                    cluster.name,
                    cluster.members.len()
                )
            }
            None => format!(
                "Clients of {} will see the data that the last rollback kept aside. Data written since that \
                 rollback is kept aside instead, and clients will not see it.",
                cluster.name
            ),
        };
        type_the_name(&cluster.name, &text, "rolling back", screen)?;
    }
    let accepted = client.roll_back(&id, &body).await?;
    finish(client, &accepted, args.wait, screen, &done).await
}
