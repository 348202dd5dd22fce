//! `pgstead node remove --compromised`, and `pgstead exposure`.

use super::dialog::type_the_name;
use crate::args::{ExposureCommands, GlobalArgs, RemoveNodeArgs};
use crate::exit::{Exit, Failure};
use crate::render;
use crate::screen::Screen;
use pgstead_api::client::{Client, KnownNodes, Profile};
use pgstead_api::view::{ExposureView, LockOutCheckView};
use pgstead_api::{Code, PasswordBody};
use pgstead_types::Tick;
use std::path::Path;
use std::time::Duration;

/// How long `--rotate-passwords` waits for the clusters' failovers. An asynchronous cluster first waits out a lease.
const ROTATION_PATIENCE: Duration = Duration::from_secs(120);
const ASK_AGAIN: Duration = Duration::from_millis(500);

pub const EXPOSED_READER: &str = "an exposed token can still read new passwords, and each one that it reads is exposed \
    again. Get a new token with `pgstead access recover` on an honest host, and change the tokens in `pgstead exposure \
    list` now";

/// The profile for the lock-out of `node`, without any server that could be its host.
pub fn avoiding(node: &str, global: &GlobalArgs, profile: &Profile, path: &Path) -> Result<Profile, Failure> {
    let known = KnownNodes::load(path);
    if global.server.is_empty() {
        return known.avoiding(profile, node).ok_or_else(|| {
            Failure::usage(format!(
                "this profile does not know yet which of its servers is {node}, and that host must not get your token; \
                 name another node with --server"
            ))
        });
    }
    let chosen = global.with_servers(profile);
    match chosen.servers.iter().find(|server| known.is_node(server, node)) {
        Some(server) => Err(Failure::usage(format!("{server} is {node} itself; name another node with --server"))),
        None => Ok(chosen),
    }
}

/// Until the lock-out is recorded, this sends only its own two requests. A node would forward any other to the controller, which may be the
/// compromised host.
pub async fn lock_out(args: &RemoveNodeArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let check = client.check_lock_out(&args.name).await?;
    if args.dry_run {
        screen.show(&check, |check, _| render::lock_out_check(check))?;
        return check_allowed(&check);
    }
    check_allowed(&check)?;
    let forecast = crate::plain::shown(&render::lock_out_check(&check));
    if args.yes || (check.locked_out && !args.rotate_passwords) {
        screen.note(&forecast)?;
    } else {
        type_the_name(&check.node.name, &forecast, "locking out", screen)?;
    }
    // The id cannot come to mean another node between the two requests.
    let mut exposure = client.lock_out(&check.node.id.to_string()).await?;
    let mut failed = Vec::new();
    if args.rotate_passwords {
        failed = rotate_passwords(&exposure, client, screen).await?;
        exposure = client.exposure().await?;
    }
    screen.show(&exposure, render::exposure)?;
    match failed.is_empty() {
        true => Ok(()),
        false => Err(Failure::failed(format!(
            "{} is locked out, but {} passwords are not changed; repeat this command when their clusters have leaders",
            check.node.name,
            failed.len()
        ))),
    }
}

fn check_allowed(check: &LockOutCheckView) -> Result<(), Failure> {
    check.refused.first().map_or(Ok(()), |why| Err(Failure::new(Exit::Refused, why.clone())))
}

/// Gives each listed role a new password, and returns the entries for which that failed. A cluster that is still changing its leader is
/// asked again after the others.
async fn rotate_passwords(
    exposure: &ExposureView,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<Vec<String>, Failure> {
    let passwords = exposure.entries.iter().filter_map(|one| Some((one.cluster.as_ref()?, one.role.as_ref()?)));
    let (mut left, mut failed) = (passwords.collect::<Vec<_>>(), Vec::new());
    let until = Tick::now() + ROTATION_PATIENCE;
    while !left.is_empty() {
        for (cluster, role) in std::mem::take(&mut left) {
            match client.change_password(cluster, role, &PasswordBody::default()).await {
                Ok(_) => screen.note(&format!("role {role} of {cluster} has a new password"))?,
                Err(error) if error.code() == Some(Code::Conflict) && Tick::now() < until => left.push((cluster, role)),
                Err(error) => {
                    screen.warn(&format!("role {role} of {cluster} keeps its password: {error}"))?;
                    failed.push(format!("{cluster}/{role}"));
                }
            }
        }
        if !left.is_empty() {
            tokio::time::sleep(ASK_AGAIN).await;
        }
    }
    if exposure.entries.iter().any(|entry| entry.kind == "token") {
        screen.warn(EXPOSED_READER)?;
    }
    Ok(failed)
}

pub async fn exposure(command: &ExposureCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    match command {
        ExposureCommands::List => screen.show(&client.exposure().await?, render::exposure),
        ExposureCommands::Done { entry } => screen.show(&client.close_exposure(entry).await?, |left, _| {
            format!("{entry} is closed; open entries: {}", left.entries.len())
        }),
    }
}
