//! Searches every answer, page, webhook and log for the value of a setting that is a secret. The routes come from the API's own description.

use crate::https;
use crate::support::{Bed, SOON};
use crate::webhooks::Receiver;
use anyhow::{Context, ensure};
use pgstead_api::access::NewAccessToken;
use pgstead_types::access::tokens::Role;

const MARK: &str = "ZZMARKZZ";

/// Logs in to the console, and follows every link.
async fn search_pages(bed: &Bed, token: &str) -> anyhow::Result<()> {
    let head = "POST /ui/login HTTP/1.1\r\nContent-Type: application/x-www-form-urlencoded\r\nOrigin: ";
    let profile: serde_json::Value = serde_json::from_slice(&std::fs::read(bed.profile())?)?;
    let head = &format!("{head}{}", profile["servers"][0].as_str().context("the profile names the node")?);
    let login = https::send(bed, 1, None, head, format!("token={token}").as_bytes()).await?.text;
    let cookie = login.lines().find_map(|line| line.strip_prefix("set-cookie: ")?.split(';').next());
    let cookie = cookie.with_context(|| login.clone())?;
    let (mut pages, mut next, mut mentions) = (vec!["/ui".to_string()], 0, 0);
    while let Some(page) = pages.get(next).cloned() {
        let text = https::send(bed, 1, None, &format!("GET {page} HTTP/1.1\r\nCookie: {cookie}"), &[]).await?.text;
        ensure!(!text.contains(MARK), "{page} shows it: {text}");
        mentions += usize::from(text.contains("app.jwt_secret"));
        let links = text.split("href=\"").skip(1).filter_map(|rest| rest.split(['"', '?', '#']).next());
        for link in links.filter(|link| link.starts_with("/ui/")) {
            if !pages.iter().any(|known| known == link) {
                pages.push(link.to_string());
            }
        }
        next += 1;
    }
    ensure!(mentions > 0 && pages.len() > 10, "no page names the setting: {pages:?}");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_answer_shows_the_value_of_a_secret_setting() -> anyhow::Result<()> {
    let bed = Bed::with_cluster(1).await?;
    let (receiver, url) = Receiver::start().await?;
    bed.pgstead_with(&["webhook", "add", "pager", "--private", "--url-file", "-"], &url).await?.output()?;
    for round in ["old", "new"] {
        let sets = [format!("app.jwt_secret={MARK}{round}"), format!("app.upstream=postgres://u:{MARK}{round}@db/x")];
        let said = bed.pgstead(&["cluster", "update", "app", "--set", &sets[0], "--set", &sets[1]]).await?;
        ensure!(said.succeeded() && !format!("{said:?}").contains(MARK), "{said:?}");
    }
    let is_logged = async || {
        let log = bed.pgstead(&["logs", "app"]).await.map_err(|error| error.to_string())?.stdout;
        if log.contains("app.upstream") { Ok(()) } else { Err(log) }
    };
    bed.wait_for("Postgres has logged the change", SOON, is_logged).await?;
    let description: serde_json::Value = serde_json::from_str(include_str!("../../../../../docs/openapi.json"))?;
    let paths =
        description["paths"].as_object().into_iter().flatten().filter(|(_, methods)| methods.get("get").is_some());
    let paths = Vec::from_iter(
        paths
            .map(|(path, _)| path.replace("{cluster}", "app"))
            .filter(|path| !path.contains(['{']) && !path.contains("stream")),
    );
    // An admin may read every route, so the other roles see no more.
    for role in [Role::Viewer, Role::Admin] {
        let asked = NewAccessToken { name: role.to_string() + "-token", role, cluster: None, project: None, ttl: None };
        let (token, mut mentions) = (bed.client()?.create_access_token(&asked).await?.secret, 0);
        for path in &paths {
            let answer =
                https::send(&bed, 1, None, &format!("GET {path} HTTP/1.1\r\nAuthorization: Bearer {token}"), &[])
                    .await?;
            ensure!(!answer.text.contains(MARK), "{role} reads it in {path}: {}", answer.text);
            mentions += usize::from(answer.text.contains("app.jwt_secret"));
        }
        ensure!(mentions >= 3, "the cluster, its export and the events name the setting: {mentions}");
        search_pages(&bed, &token.to_string()).await?;
    }
    let is_told = async || {
        let told = format!("{:?}", receiver.all());
        assert!(!told.contains(MARK), "a webhook has it: {told}");
        if told.matches("app.upstream").count() >= 2 { Ok(()) } else { Err(told) }
    };
    bed.wait_for("the webhook has told of both changes", SOON, is_told).await?;
    let kept = bed.superuser("app", "app").await?.query_one("SHOW app.jwt_secret", &[]).await?;
    ensure!(kept.get::<_, &str>(0) == format!("{MARK}new"));
    ensure!(!std::fs::read_to_string(bed.node(1).log())?.contains(MARK), "the daemon's log has it");
    Ok(())
}
