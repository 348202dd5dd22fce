//! `pgstead repository add`. It inspects the location first, so it shows a new recovery key only for a new repository.
//! The command generates that key, and the operator has it before any backup depends on it.

use crate::exit::{Exit, Failure};
use crate::screen::Screen;
use pgstead_api::Code;
use pgstead_api::backups::AddRepository;
use pgstead_api::client::Client;
use pgstead_api::view::PreviewView;
use pgstead_types::Secret;
use pgstead_types::backups::{Location, RecoveryKey};
use serde_json::json;

pub(super) const KEEP_IT: &str =
    "Keep this key away from the database hosts. If they are all lost, only this key can decrypt the backups.";

/// `recovery_key` is the written key or `none`, if an option has given it.
pub(super) async fn add(
    name: &str,
    location: Location,
    recovery_key: Option<Secret>,
    client: &Client,
    screen: &mut Screen<'_>,
) -> Result<(), Failure> {
    let Location {
        url, endpoint, region, credentials, append_only, host_credentials_file, virtual_hosted, ca_pem, ..
    } = location;
    let mut body = AddRepository {
        name: name.to_string(),
        url,
        endpoint,
        region,
        access_key_id: credentials.as_ref().map(|key| key.access_key_id.clone()),
        secret_access_key: credentials.as_ref().map(|key| key.secret_access_key.clone()),
        session_token: credentials.and_then(|key| key.session_token),
        recovery_key: Secret::default(),
        append_only,
        host_credentials_file,
        virtual_hosted,
        ca_pem,
    };
    let found = match client.preview_repository(&body).await {
        // A node of version 0.2.0.
        Err(error) if error.code() == Some(Code::NoSuchRoute) => None,
        found => Some(found?),
    };
    body.recovery_key = match recovery_key {
        Some(key) => key,
        None => ask_for_key(&found.clone().unwrap_or_default(), screen)?.written(),
    };
    client.add_repository(&body).await?;
    let answer = json!({
        "added": name,
        "created": found.as_ref().map(|found| !found.exists),
        "clusters": found.as_ref().map(|found| found.clusters),
        "append_only": append_only,
    });
    screen.show(&answer, |_, _| describe(&body, found.as_ref()))?;
    body.session_token.map_or(Ok(()), |_| note_temporary_key(screen))
}

fn describe(body: &AddRepository, found: Option<&PreviewView>) -> String {
    let AddRepository { name, url, .. } = body;
    let mut lines = vec![format!(
        "repository {name} is added; `pgstead cluster update CLUSTER --repository {name}` starts backups"
    )];
    lines.extend(found.map(|found| match (found.exists, found.clusters) {
        (false, _) => format!(
            "Created a new, empty repository at {url}. If you expected backups there, run `pgstead repository remove {name}`, and check the URL and the mount."
        ),
        (true, 1) => "Opened a repository with 1 cluster.".to_string(),
        (true, count) => format!("Opened a repository with {count} clusters."),
    }));
    if found.is_some_and(|found| found.append_only) && !body.append_only {
        lines.push(format!(
            "It is no longer append-only, so the hosts apply retention. `pgstead repository update {name} --append-only` undoes that."
        ));
    }
    lines.join("\n")
}

pub(super) fn note_temporary_key(screen: &mut Screen<'_>) -> Result<(), Failure> {
    screen.note(
        "This access key is temporary, and backups stop when it expires. Renew it with `pgstead repository update`, or use --host-credentials-file.",
    )
}

pub(super) fn new_key() -> Result<RecoveryKey, Failure> {
    let mut key = [0; 20];
    match rustix::rand::getrandom(&mut key, rustix::rand::GetRandomFlags::empty()) {
        Ok(count) if count == key.len() => Ok(RecoveryKey(key)),
        _ => Err(Failure::failed("cannot get random numbers from the kernel; try again")),
    }
}

fn ask_for_key(found: &PreviewView, screen: &mut Screen<'_>) -> Result<RecoveryKey, Failure> {
    match (found.exists, found.encrypted, screen.asks) {
        (true, false, _) => {
            Err(Failure::usage("the place holds a repository without encryption; give --no-encryption"))
        }
        (true, true, false) => Err(Failure::usage(
            "the place holds a repository; give the recovery key that it was created with, as --recovery-key-file FILE",
        )),
        (true, true, true) => ask("The place holds a repository.\nType its recovery key: ", screen)?
            .parse()
            .map_err(|why: &str| Failure::new(Exit::Refused, why)),
        (false, _, false) => Err(Failure::usage(
            "the place holds no repository, and a new one needs a recovery key; save one with `(umask 077; set -C; pgstead repository new-key > FILE)`, and give --recovery-key-file FILE",
        )),
        (false, _, true) => {
            let key = new_key()?;
            let question = format!(
                "The place holds no repository, so a new one is created. Its recovery key is\n\n    {}\n\n{KEEP_IT}\nType it from your copy to continue: ",
                key.written().expose()
            );
            ask(&question, screen)?.parse().ok().filter(|typed| *typed == key).ok_or_else(|| {
                Failure::new(Exit::Refused, "that is not the key, so nothing was done; run the command again")
            })
        }
    }
}

fn ask(question: &str, screen: &mut Screen<'_>) -> Result<String, Failure> {
    write!(screen.err, "{question}")?;
    screen.err.flush()?;
    let mut typed = String::new();
    screen.input.read_line(&mut typed)?;
    Ok(typed)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::output::Output;

    const KEY: RecoveryKey = RecoveryKey([7; 20]);

    /// The key or the refusal, and what was shown. `typed` is `None` without a terminal.
    fn dialog(exists: bool, typed: Option<&str>) -> (Result<RecoveryKey, String>, String) {
        let (mut out, mut err, mut input) = (Vec::new(), Vec::new(), typed.unwrap_or_default().as_bytes());
        let (output, asks) = (Output::Table, typed.is_some());
        let mut screen = Screen {
            output,
            out: &mut out,
            err: &mut err,
            input: &mut input,
            asks,
            rehearses: false,
            draws: false,
            width: 80,
        };
        let key = ask_for_key(&PreviewView { exists, encrypted: exists, ..PreviewView::default() }, &mut screen);
        (key.map_err(|failure| failure.message), String::from_utf8(err).unwrap())
    }

    #[test]
    fn no_repository_is_created_before_its_recovery_key_is_typed_back() {
        assert!(dialog(false, None).0.err().unwrap().contains("new-key"));
        assert!(dialog(false, Some(KEY.written().expose())).0.err().unwrap().contains("not the key"));
    }

    #[test]
    fn no_new_key_is_shown_or_advised_for_an_existing_repository() {
        assert!(!dialog(true, None).0.err().unwrap().contains("new-key"));
        let (key, shown) = dialog(true, Some(KEY.written().expose()));
        assert!(key == Ok(KEY) && !shown.contains('-'), "{shown}");
    }
}
