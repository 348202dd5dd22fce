//! `pgstead access`, with profiles on disk.

use super::{Backend, Client, Deployment, Exit, Output, Profile, Said, Screen, TOKEN, deployment};
use crate::args::AccessCommands;
use clap::Parser;
use std::path::Path;

#[derive(Parser)]
struct Line {
    #[command(subcommand)]
    command: AccessCommands,
}

async fn access(profile: &Path, line: &str, answer: Option<&str>) -> Said {
    let parsed = Line::try_parse_from(std::iter::once("access").chain(line.split_whitespace())).unwrap();
    let client = Client::new(&Profile::load(profile).unwrap()).unwrap();
    let (mut out, mut err, mut input) = (Vec::new(), Vec::new(), answer.unwrap_or("").as_bytes());
    let (output, asks) = (Output::Table, answer.is_some());
    let mut screen = Screen {
        output,
        out: &mut out,
        err: &mut err,
        input: &mut input,
        asks,
        rehearses: false,
        draws: false,
        width: 100,
    };
    let result = crate::commands::access::run(&parsed.command, &client, profile, &mut screen).await;
    Said { result, out: String::from_utf8(out).unwrap(), err: String::from_utf8(err).unwrap() }
}

/// The profiles `admin`, `ci`, `bot` and `wall`. Each token has made the next one.
async fn with_family() -> (Deployment, tempfile::TempDir) {
    let (all, directory) = (deployment().await, tempfile::tempdir().unwrap());
    all.profile(TOKEN).save(&directory.path().join("admin")).unwrap();
    for (by, name, role) in [("admin", "ci", "owner"), ("ci", "bot", "owner"), ("bot", "wall", "viewer")] {
        let line = format!("create {name} --role {role} --save {}", directory.path().join(name).display());
        access(&directory.path().join(by), &line, None).await.result.unwrap();
    }
    (all, directory)
}

#[tokio::test]
async fn descendants_are_named_before_they_end() {
    let (all, directory) = with_family().await;
    let (admin, before) = (directory.path().join("admin"), all.fake.record());
    let dry = access(&admin, "revoke ci --dry-run", None).await;
    assert_eq!(dry.out, "These tokens end: ci, bot, wall\nNothing was changed.\n");
    let declined = access(&admin, "revoke ci", Some("no\n")).await;
    assert!(declined.exit() == Exit::Refused && declined.err.contains("ci, bot, wall"), "{}", declined.err);
    assert_eq!(access(&directory.path().join("bot"), "revoke ci", None).await.exit(), Exit::Usage);
    assert_eq!(access(&admin, "revoke absent --dry-run", None).await.exit(), Exit::NotFound);
    assert!(all.fake.record() == before);
    let in_script = access(&admin, "revoke ci", None).await;
    assert!(in_script.result.is_ok() && in_script.err.contains("ci, bot, wall"), "{}", in_script.err);
    assert_eq!(all.fake.record().tokens.by_id.len(), 1);
}

#[tokio::test]
async fn a_viewer_rotates_its_own_profile() {
    let (_all, directory) = with_family().await;
    let wall = directory.path().join("wall");
    let before = Profile::load(&wall).unwrap().token;
    let refused = access(&wall, "rotate bot", None).await.result.unwrap_err();
    assert!(refused.message.contains("can rotate only itself"), "{}", refused.message);
    access(&wall, "rotate wall", None).await.result.unwrap();
    assert!(Profile::load(&wall).unwrap().token != before);
    access(&wall, "whoami", None).await.result.unwrap();
}

#[tokio::test]
async fn a_person_is_found_by_an_address_with_an_apostrophe() {
    use serde_json::{from_value, json};
    let all = deployment().await;
    let client = all.client();
    let provider = json!({ "issuer": "https://id.example", "client_id": "pgstead" });
    client.enable_sso(&from_value(provider).unwrap()).await.unwrap();
    client.map_group("staff", &from_value(json!({ "role": "viewer" })).unwrap()).await.unwrap();
    let login = json!({ "secret": "begun", "code": "o'neil@example.com staff" });
    client.finish_login(&from_value(login).unwrap()).await.unwrap();
    assert!(all.run("events --by sso:o'neil@example.com --output json").await.out.contains("o_neil"));
    let has_login = || all.fake.record().tokens.by_id.values().any(|token| token.login.is_some());
    assert!(has_login());
    let directory = tempfile::tempdir().unwrap();
    let profile = directory.path().join("admin");
    all.profile(TOKEN).save(&profile).unwrap();
    access(&profile, "revoke sso:o'neil@example.com", None).await.result.unwrap();
    assert!(!has_login());
}
