//! `pgstead access sso`: sets the OpenID Connect provider, and the roles of its groups.

use crate::args::{EnableSsoArgs, SsoCommands};
use crate::exit::Failure;
use crate::render::table;
use crate::screen::Screen;
use crate::secret_file;
use pgstead_api::client::Client;
use pgstead_api::sso::{GroupBody, GroupView, SsoBody, SsoView};
use pgstead_types::Secret;
use std::path::Path;

pub(super) async fn run(command: &SsoCommands, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let view = match command {
        SsoCommands::Show => client.sso().await?,
        SsoCommands::Enable(args) => client.enable_sso(&body_of(args, screen)?).await?,
        SsoCommands::Map { group, role, project } => {
            client.map_group(group, &GroupBody { role: *role, projects: project.clone() }).await?
        }
        SsoCommands::Unmap { group } => client.unmap_group(group).await?,
        SsoCommands::Disable => client.disable_sso().await?,
    };
    match command {
        SsoCommands::Map { .. } | SsoCommands::Unmap { .. } => screen.show(&view, groups)?,
        _ => screen.show(&view, settings)?,
    }
    view.warnings.iter().try_for_each(|warning| screen.warn(warning))
}

fn body_of(args: &EnableSsoArgs, screen: &mut Screen<'_>) -> Result<SsoBody, Failure> {
    Ok(SsoBody {
        issuer: args.issuer.clone(),
        client_id: args.client_id.clone(),
        client_secret: read_secret("--client-secret-file", args.client_secret_file.as_deref(), screen)?,
        terminal_client_id: args.terminal_client_id.clone(),
        terminal_client_secret: read_secret(
            "--terminal-client-secret-file",
            args.terminal_client_secret_file.as_deref(),
            screen,
        )?,
        ca_pem: args
            .ca_file
            .as_deref()
            .map(|path| secret_file::read_pem("--ca-file", path, screen.input))
            .transpose()?,
        groups_claim: args.groups_claim.clone(),
        scopes: args.scope.clone(),
        no_groups_scope: args.no_groups_scope,
        ttl: args.ttl.clone(),
    })
}

fn read_secret(option: &str, path: Option<&Path>, screen: &mut Screen<'_>) -> Result<Option<Secret>, Failure> {
    let Some(path) = path else { return Ok(None) };
    let text: String = secret_file::read(option, path, screen.input)?;
    Ok(Some(Secret::new(text.trim())))
}

fn settings(view: &SsoView, width: u16) -> String {
    let uris = format!("The provider's client must allow these redirect URIs:\n  {}", view.redirect_uris.join("\n  "));
    let Some(provider) = &view.provider else { return format!("Single sign-on is off.\n{uris}") };
    let client = |id: &str, has_secret: bool| format!("the {}client {id}", if has_secret { "" } else { "public " });
    let mut clients = client(&provider.client_id, provider.has_client_secret);
    if let Some(id) = &provider.terminal_client_id {
        clients += &format!(". Terminals use {}", client(id, provider.has_terminal_client_secret));
    }
    let scope = if provider.no_groups_scope { " The scope groups is left out." } else { "" };
    let ttl = jiff::SignedDuration::from_secs(i64::try_from(provider.ttl_s).unwrap_or(i64::MAX));
    format!(
        "People log in at {}, through {clients}.\nTheir groups are in the claim {}.{scope} A login lasts {ttl:#}.\n{uris}\n\n{}",
        provider.issuer,
        provider.groups_claim,
        groups(view, width)
    )
}

fn groups(view: &SsoView, width: u16) -> String {
    if view.groups.is_empty() {
        return "No group has a role, so nobody can log in. `pgstead access sso map GROUP --role ROLE` gives one."
            .into();
    }
    let row = |one: &GroupView| {
        let scope =
            if one.projects.is_empty() { "deployment".into() } else { format!("project {}", one.projects.join(", ")) };
        vec![one.group.clone(), one.role.to_string(), scope]
    };
    table(&["group", "role", "scope"], view.groups.iter().map(row).collect(), width)
}
