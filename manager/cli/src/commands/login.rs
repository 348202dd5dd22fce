//! `pgstead access login`: gets a token by single sign-on, and writes it into the profile. The person confirms a code in a browser on any
//! machine.

use super::access::check_new_profile;
use crate::args::{GlobalArgs, LoginArgs};
use crate::exit::{Exit, Failure};
use crate::plain::shown;
use crate::render;
use crate::screen::Screen;
use crate::secret_file;
use pgstead_api::Code;
use pgstead_api::client::{Client, ClientError, Profile, ProfileError};
use pgstead_api::sso::{BeginLogin, BegunLoginView, FinishLogin};
use pgstead_api::view::IssuedTokenView;
use pgstead_types::access::sso::is_login_text;
use pgstead_types::{Secret, Tick};
use serde_json::json;
use std::path::Path;
use std::time::Duration;

/// The standard's step for a provider that asks for fewer requests.
const SLOWER: Duration = Duration::from_secs(5);
/// The wait for the person outlives a new controller, and a short outage of the provider.
const FAILURES_MAX: u32 = 3;

pub async fn run(args: &LoginArgs, global: &GlobalArgs, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let path = Profile::path(global.profile.as_deref())?;
    let profile = profile_for(&path, args, global, screen)?;
    let client = Client::anonymous(&[profile.servers.as_slice(), profile.named.as_slice()].concat(), &profile.ca_pem)?;
    let begun = client.begin_login(&BeginLogin::default()).await?;
    // Also with `--output json`, a person must see this.
    let code = begun.user_code.as_deref().unwrap_or_default();
    writeln!(screen.err, "{}", shown(&format!("Open {} in a browser, and confirm the code {code}.", begun.url)))?;
    let (issued, other_projects) = await_person(&client, &begun, args).await?;
    let profile = Profile { token: Secret::new(issued.secret), ..profile };
    // Write to the target of a symbolic link, so that the link stays.
    profile.save(&path.canonicalize().unwrap_or_else(|_| path.clone()))?;
    let view = json!({ "token": issued.token, "saved": path.display().to_string(), "other_projects": other_projects });
    screen.show(&view, |_, _| render::about_issued(&issued.token))?;
    if !other_projects.is_empty() {
        screen.note(&format!("With --project you get your role in: {}", other_projects.join(", ")))?;
    }
    Ok(())
}

/// The profile that gets the token. A token that no login has made may be the only copy, so it is never replaced.
fn profile_for(
    path: &Path,
    args: &LoginArgs,
    global: &GlobalArgs,
    screen: &mut Screen<'_>,
) -> Result<Profile, Failure> {
    let earlier = match Profile::load(path) {
        Err(ProfileError::Missing(_)) => None,
        loaded => Some(loaded?),
    };
    if earlier.as_ref().is_some_and(|held| !is_login_text(held.token.expose())) {
        return Err(Failure::usage(format!(
            "the profile {} has an access token, which a login would replace; name a new file with --profile",
            path.display()
        )));
    }
    let ca_pem =
        args.ca_file.as_deref().map(|file| secret_file::read_pem("--ca-file", file, screen.input)).transpose()?;
    let profile = match (earlier, ca_pem) {
        (Some(earlier), Some(ca_pem)) => Profile { ca_pem, ..earlier },
        (Some(earlier), None) => earlier,
        (None, Some(ca_pem)) if !global.server.is_empty() => {
            check_new_profile(path).map_err(|_| Failure::usage(format!("{} cannot be written", path.display())))?;
            Profile { servers: Vec::new(), named: Vec::new(), ca_pem, token: Secret::default() }
        }
        (None, _) => {
            let why = "the first login needs --server with a host of the deployment, and --ca-file with its CA; an admin \
                       prints the CA with `pgstead ca status --pem`";
            return Err(Failure::usage(why));
        }
    };
    Ok(global.with_servers(&profile))
}

async fn await_person(
    client: &Client,
    begun: &BegunLoginView,
    args: &LoginArgs,
) -> Result<(IssuedTokenView, Vec<String>), Failure> {
    let asked =
        FinishLogin { secret: begun.secret.clone(), code: None, redirect_uri: None, project: args.project.clone() };
    let (began, mut pause, mut failures) = (Tick::now(), Duration::from_secs(begun.interval_s), 0);
    while Tick::now().since(began).as_secs() < begun.expires_in_s {
        tokio::time::sleep(pause).await;
        match client.finish_login(&asked).await {
            Ok(login) => match login.issued {
                Some(issued) => return Ok((issued, login.other_projects)),
                None if login.slow_down => (pause, failures) = (pause + SLOWER, 0),
                None => failures = 0,
            },
            Err(error) if may_pass(&error) && failures + 1 < FAILURES_MAX => failures += 1,
            Err(error) => return Err(error.into()),
        }
    }
    Err(Failure::new(Exit::Refused, "the code has expired before it was confirmed; log in again"))
}

fn may_pass(error: &ClientError) -> bool {
    error.code().is_none_or(|code| {
        matches!(code, Code::ProviderFailed | Code::NoController | Code::ControllerUnreachable | Code::OutcomeUnknown)
    })
}
