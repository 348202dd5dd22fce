//! `pgstead access sso`: sets the OpenID Connect provider, and the roles of its groups.

use crate::args::{EnableSsoArgs, SsoCommands};
use crate::exit::Failure;
use crate::render::table;
use crate::screen::Screen;
use crate::secret_file;
use pgstead_api::client::Client;
use pgstead_api::sso::{GroupBody, GroupView, SsoBody, SsoView};
use pgstead_types::Secret;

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
    let secret = args.client_secret_file.as_deref();
    let secret =
        secret.map(|path| secret_file::read::<String>("--client-secret-file", path, screen.input)).transpose()?;
    Ok(SsoBody {
        issuer: args.issuer.clone(),
        client_id: args.client_id.clone(),
        client_secret: secret.map(|text| Secret::new(text.trim())),
        ca_pem: args
            .ca_file
            .as_deref()
            .map(|path| secret_file::read_pem("--ca-file", path, screen.input))
            .transpose()?,
        groups_claim: args.groups_claim.clone(),
        scopes: args.scope.clone(),
        ttl: args.ttl.clone(),
    })
}

fn settings(view: &SsoView, width: u16) -> String {
    let uris = format!("The provider's client must allow these redirect URIs:\n  {}", view.redirect_uris.join("\n  "));
    let Some(provider) = &view.provider else { return format!("Single sign-on is off.\n{uris}") };
    let kind = if provider.has_client_secret { "client" } else { "public client" };
    let ttl = jiff::SignedDuration::from_secs(i64::try_from(provider.ttl_s).unwrap_or(i64::MAX));
    format!(
        "People log in at {}, through the {kind} {}.\nTheir groups are in the claim {}. A login lasts {ttl:#}.\n{uris}\n\n{}",
        provider.issuer,
        provider.client_id,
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
