//! `pgstead repository`.

use super::dialog::type_the_name;
use super::repository_add::{KEEP_IT, add, new_key, note_temporary_key};
use crate::args::RepositoryCommands;
use crate::exit::Failure;
use crate::screen::Screen;
use crate::{render, secret_file};
use pgstead_api::client::Client;
use pgstead_api::stores::{RepairRepository, UpdateRepository};
use pgstead_types::Secret;
use pgstead_types::backups::RecoveryKey;
use serde_json::json;

pub async fn run(command: &RepositoryCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    match command {
        RepositoryCommands::Add { name, location, append_only } => {
            let (mut place, key) = location.read(screen.input)?;
            place.append_only = *append_only;
            let key = key.map(|key| key.written()).or(location.no_encryption.then(|| Secret::new("none")));
            add(name, place, key, client, screen).await
        }
        RepositoryCommands::Update { name, access, append_only } => {
            let key = access.read_credentials(screen.input)?;
            let change = UpdateRepository {
                access_key_id: key.as_ref().map(|key| key.access_key_id.clone()),
                secret_access_key: key.as_ref().map(|key| key.secret_access_key.clone()),
                session_token: key.and_then(|key| key.session_token),
                host_credentials_file: access.host_credentials_file.clone(),
                ca_pem: access.read_ca(screen.input)?,
                append_only: *append_only,
            };
            client.update_repository(name, &change).await?;
            screen.show(&json!({ "updated": name }), |_, _| format!("repository {name} is updated"))?;
            change.session_token.map_or(Ok(()), |_| note_temporary_key(screen))
        }
        RepositoryCommands::Repair { name, recovery_key_file } => {
            let key: Option<RecoveryKey> = recovery_key_file
                .as_ref()
                .map(|path| secret_file::read("--recovery-key-file", path, screen.input))
                .transpose()?;
            let body = RepairRepository { recovery_key: key.as_ref().map(RecoveryKey::written) };
            screen.show(&client.repair_repository(name, &body).await?, |view, _| {
                let objects = match view.written.join(" and ") {
                    none if none.is_empty() => "FORMAT and FORMAT.copy are intact".to_string(),
                    written => format!("wrote {written} again"),
                };
                let opens = match (view.has_new_recovery_key, key.is_some()) {
                    (true, _) => {
                        ". The old recovery key could not be checked; from now on only this one opens the repository"
                    }
                    (false, true) => "; this recovery key opens the repository",
                    (false, false) => "",
                };
                format!("repository {name}: {objects}{opens}")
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

pub fn print_new_key(screen: &mut Screen<'_>) -> Result<(), Failure> {
    let key = new_key()?.written();
    screen.show(&json!({ "recovery_key": key }), |_, _| key.expose().to_string())?;
    screen.note(KEEP_IT)
}
