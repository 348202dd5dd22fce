//! `pgstead cluster upgrade --minor`.

use super::dialog::finish;
use crate::args::WaitArgs;
use crate::exit::Failure;
use crate::plain::one_line;
use crate::screen::Screen;
use pgstead_api::client::Client;
use pgstead_api::minor_upgrade::{MinorUpgradeBody, MinorUpgradeView, MinorVersionView};

pub async fn run(
    name: &str,
    asked: &MinorUpgradeBody,
    wait: WaitArgs,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let accepted = client.upgrade_minor(name, asked).await?;
    if wait.no_wait {
        return finish(client, &accepted, wait, screen, "").await;
    }
    crate::wait::for_end(client, accepted.operation, wait.timeout, screen).await?;
    let ended = client.minor_version(&accepted.cluster.to_string()).await?;
    screen.show(&ended, |ended, _| describe(name, asked, ended))
}

fn describe(name: &str, asked: &MinorUpgradeBody, ended: &MinorVersionView) -> String {
    let Some(MinorUpgradeView { from_version: from, to_version: to, fork, warnings, .. }) = &ended.upgrade else {
        return match &ended.pinned {
            Some(version) => format!(
                "no running member of {name} needs a restart; members start with Postgres {version} from now on"
            ),
            None => format!("nothing to do: {name} runs the installed Postgres"),
        };
    };
    let result = match (asked.rehearse, asked.undo) {
        (true, _) => {
            format!("kept       {fork}, for your own tests; `pgstead cluster delete {fork} --purge` removes it")
        }
        (false, true) => format!("undo       {name} runs {to} again, until `pgstead cluster upgrade {name} --minor`"),
        (false, false) if asked.image.is_some() => {
            format!("upgrade    {name} runs {to}; the same command with the earlier image returns to {from}")
        }
        (false, false) => {
            format!("upgrade    {name} runs {to}; `pgstead cluster upgrade {name} --minor --undo` returns to {from}")
        }
    };
    let warnings: String = warnings.iter().map(|warning| format!("\nwarning    {}", one_line(warning))).collect();
    format!("rehearsal  passed on a fork with Postgres {to}\n{result}{warnings}")
}
