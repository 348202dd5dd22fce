//! `pgstead access`: creates, lists, rotates and revokes the API's tokens, and writes profiles for them.

use super::revocation::{Revocation, find};
use crate::args::AccessCommands;
use crate::exit::Failure;
use crate::render;
use crate::screen::Screen;
use pgstead_api::access::NewAccessToken;
use pgstead_api::client::{Client, Profile};
use pgstead_api::view::IssuedTokenView;
use pgstead_types::Secret;
use pgstead_types::access::tokens::{Presented, Role};
use serde_json::json;
use std::path::Path;

/// `own` is the path of the profile that `client` uses.
pub async fn run(
    command: &AccessCommands,
    client: &Client,
    own: &Path,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    match command {
        AccessCommands::Create { name, role, cluster, project, ttl, save } => {
            save.as_deref().map(check_new_profile).transpose()?;
            let profile = Profile::load(own)?;
            let asked = NewAccessToken {
                name: name.clone(),
                role: *role,
                cluster: cluster.clone(),
                project: project.clone(),
                ttl: ttl.clone(),
            };
            let issued = client.create_access_token(&asked).await?;
            hand_over(&issued, Profile { named: client.named(), ..profile }, save.as_slice(), screen)
        }
        AccessCommands::List => {
            screen.show(&client.access_tokens().await?, |all, width| render::access_tokens(all, width))
        }
        AccessCommands::Rotate { name, ttl, save } => {
            let profile = Profile::load(own)?;
            let caller = client.whoami().await?;
            // Below owner, a token cannot list tokens, and rotates only itself.
            let known = if caller.role < Role::Owner { vec![caller] } else { client.access_tokens().await? };
            let id = find(&known, name).map(|token| token.id);
            let holds_it =
                |path: &Path| Profile::load(path).is_ok_and(|held| Some(Presented::of(held.token.expose()).id) == id);
            // The secret in the user's own profile is about to stop working.
            let mut files = Vec::from_iter(holds_it(own).then(|| own.to_path_buf()));
            match save {
                Some(path) if holds_it(path) => files.push(path.clone()),
                Some(path) => files.push(check_new_profile(path).map(|()| path.clone())?),
                None => {}
            }
            files.dedup();
            let issued = client.rotate_access_token(name, ttl.clone()).await?;
            hand_over(&issued, Profile { named: client.named(), ..profile }, &files, screen)
        }
        AccessCommands::Revoke { name, yes, dry_run } => {
            let revocation = Revocation::of(name, client).await?;
            if *dry_run {
                return screen.show(&revocation, |all, _| format!("{}\nNothing was changed.", all.in_words()));
            }
            if !yes {
                revocation.confirm(name, screen)?;
            }
            screen.show(&client.revoke_access_token(name).await?, render::revoked)
        }
        AccessCommands::Whoami => screen.show(&client.whoami().await?, render::access_token),
        AccessCommands::Sso(command) => super::sso::run(command, client, screen).await,
        AccessCommands::Logout => {
            client.log_out().await?;
            screen.show(&json!({ "logged_out": true }), |_, _| "You are logged out.".to_string())
        }
    }
}

/// Checks, before a secret is made, that its profile can be written and replaces no other file.
pub fn check_new_profile(path: &Path) -> Result<(), Failure> {
    if path.symlink_metadata().is_ok() {
        return Err(Failure::usage(format!("{} exists already; give --save the name of a new file", path.display())));
    }
    let nearest = path.ancestors().skip(1).find(|directory| directory.exists()).unwrap_or(Path::new("."));
    tempfile::tempfile_in(nearest).map(drop).map_err(|error| {
        Failure::usage(format!("{} cannot be written: {error}; give --save another path", path.display()))
    })
}

/// Writes the secret into the profiles. It prints the secret if there is no profile, or if one cannot be written.
fn hand_over(
    issued: &IssuedTokenView,
    profile: Profile,
    files: &[std::path::PathBuf],
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let profile = Profile { token: Secret::new(issued.secret.clone()), ..profile };
    // Write to the target of a symbolic link, so that the link stays.
    let saved = files.iter().try_for_each(|path| profile.save(&path.canonicalize().unwrap_or_else(|_| path.clone())));
    let about = render::about_issued(&issued.token);
    if files.is_empty() || saved.is_err() {
        // Alone on standard output, so that a script can take it.
        screen.show(issued, |issued, _| issued.secret.clone())?;
        screen.note(&format!("\n{about} Its secret is shown only once."))?;
    } else {
        let paths: Vec<String> = files.iter().map(|path| path.display().to_string()).collect();
        let view = json!({ "token": issued.token, "saved": paths, "unconfirmed_nodes": issued.unconfirmed_nodes });
        screen.show(&view, |_, _| format!("{about} Its profile is {}; keep it secret.", paths.join(" and ")))?;
    }
    for node in &issued.unconfirmed_nodes {
        screen
            .warn(&format!("node {} has not confirmed the change, and may not know the new secret yet", node.name))?;
    }
    saved.map_err(|error| Failure::failed(format!("{error}; the secret was printed instead")))
}
