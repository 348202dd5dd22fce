//! `pgstead repository`. A recovery key is made here and is in the operator's hands before any backup depends on it.

use super::dialog::type_the_name;
use crate::args::RepositoryCommands;
use crate::exit::{Exit, Failure};
use crate::render;
use crate::screen::Screen;
use pgstead_api::backups::AddRepository;
use pgstead_api::client::Client;
use pgstead_types::Secret;
use pgstead_types::backups::RecoveryKey;
use serde_json::json;

const KEEP_IT: &str =
    "Keep this key away from the database hosts. If they are all lost, only this key can decrypt the backups.";

pub async fn run(command: &RepositoryCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    match command {
        RepositoryCommands::Add { name, location: args, append_only } => {
            let (location, key) = args.read(screen.input)?;
            let recovery_key = match key {
                Some(key) => key.written(),
                None if args.no_encryption => Secret::new("none"),
                None => confirm_new_key(screen)?.written(),
            };
            let (access_key_id, secret_access_key) =
                location.credentials.map(|key| (key.access_key_id, key.secret_access_key)).unzip();
            let (url, endpoint, region) = (location.url, location.endpoint, location.region);
            client
                .add_repository(&AddRepository {
                    name: name.clone(),
                    append_only: *append_only,
                    url,
                    endpoint,
                    region,
                    access_key_id,
                    secret_access_key,
                    recovery_key,
                })
                .await?;
            screen.show(&json!({ "added": name }), |_, _| {
                format!(
                    "repository {name} is added; `pgstead cluster update CLUSTER --repository {name}` starts backups"
                )
            })
        }
        RepositoryCommands::NewKey => print_new_key(screen),
        RepositoryCommands::List => {
            screen.show(&client.repositories().await?, |all, width| render::repositories(all, width))
        }
        RepositoryCommands::Show { name } => screen.show(&client.repository(name).await?, render::repository),
        RepositoryCommands::Check { name } => {
            let nodes = client.check_repository(name).await?;
            screen.show(&nodes, |all, width| render::reach(all, width))?;
            match nodes.iter().filter(|node| node.failure.is_some()).count() {
                0 => Ok(()),
                count => Err(Failure::failed(format!(
                    "{count} of {} hosts cannot use {name}; every host needs it",
                    nodes.len()
                ))),
            }
        }
        RepositoryCommands::Remove { name, yes } => {
            if !yes {
                type_the_name(
                    name,
                    "The files are kept. Only the recovery key can decrypt them afterwards.",
                    "removing",
                    screen,
                )?;
            }
            client.remove_repository(name).await?;
            screen.show(&json!({ "removed": name }), |_, _| format!("repository {name} is removed; its files stay"))
        }
    }
}

fn new_key() -> Result<RecoveryKey, Failure> {
    let mut key = [0; 20];
    match rustix::rand::getrandom(&mut key, rustix::rand::GetRandomFlags::empty()) {
        Ok(count) if count == key.len() => Ok(RecoveryKey(key)),
        _ => Err(Failure::failed("cannot get random numbers from the kernel; try again")),
    }
}

pub fn print_new_key(screen: &mut Screen<'_>) -> Result<(), Failure> {
    let key = new_key()?.written();
    screen.show(&json!({ "recovery_key": key }), |_, _| key.expose().to_string())?;
    screen.note(KEEP_IT)
}

fn confirm_new_key(screen: &mut Screen<'_>) -> Result<RecoveryKey, Failure> {
    if !screen.asks {
        return Err(Failure::usage(
            "a repository needs a recovery key; save one with `(umask 077; pgstead repository new-key > FILE)`, and give --recovery-key-file FILE",
        ));
    }
    let (key, mut typed) = (new_key()?, String::new());
    write!(
        screen.err,
        "The recovery key is\n\n    {}\n\n{KEEP_IT}\nType it from your copy to continue: ",
        key.written().expose()
    )?;
    screen.err.flush()?;
    screen.input.read_line(&mut typed)?;
    typed
        .parse()
        .ok()
        .filter(|typed| *typed == key)
        .ok_or_else(|| Failure::new(Exit::Refused, "that is not the key, so nothing was done; run the command again"))
}
