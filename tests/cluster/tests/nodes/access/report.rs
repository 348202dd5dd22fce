//! Plants every kind of secret, and searches `pgstead report` for each: with a quorum, without one, and without a daemon.

use crate::backups::s3_server::start_s3;
use crate::support::{Bed, SOON};
use crate::webhooks::Receiver;
use anyhow::{Context, ensure};
use pgstead_cluster_tests::run;
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

/// A part of each secret that the test chooses itself.
const MARK: &str = "ZZMARKZZ";

async fn field(bed: &Bed, line: &str, name: &str) -> anyhow::Result<String> {
    let answer: Value = serde_json::from_str(&bed.run_command(&format!("{line} --output json")).await?)?;
    Ok(answer[name].as_str().with_context(|| format!("{line} prints no {name}"))?.to_string())
}

/// The text of each file below the directory, by its path within it.
fn files_below(directory: &Path, prefix: &str, found: &mut BTreeMap<String, String>) -> anyhow::Result<()> {
    for entry in fs::read_dir(directory)? {
        let entry = entry?;
        let name = format!("{prefix}{}", entry.file_name().to_string_lossy());
        if entry.file_type()?.is_dir() {
            files_below(&entry.path(), &format!("{name}/"), found)?;
        } else {
            found.insert(name, String::from_utf8_lossy(&fs::read(entry.path())?).into_owned());
        }
    }
    Ok(())
}

/// Returns the secrets that pgstead has made.
async fn plant(bed: &Bed, bucket: &str, webhook_url: &str) -> anyhow::Result<Vec<String>> {
    let key = bed.run_command("repository new-key").await?;
    fs::write(bed.folder().join("key"), &key)?;
    fs::write(
        bed.folder().join("s3"),
        format!("access_key_id = id\nsecret_access_key = {MARK}s3\nsession_token = {MARK}session\n"),
    )?;
    fs::write(bed.folder().join("url"), format!("{webhook_url}{MARK}"))?;
    bed.run_command(&format!("repository add far {bucket}")).await?;
    bed.run_command("follower add app plain --save @/follower").await?;
    let settings = [format!("app.jwt_secret={MARK}jwt"), format!("app.upstream=postgres://u:{MARK}url@db/x")];
    let update = ["cluster", "update", "app", "--repository", "far", "--set", "log_statement=all"];
    bed.pgstead(&[&update[..], &["--set", &settings[0], "--set", &settings[1]]].concat()).await?.output()?;
    bed.pgstead_with(&["role", "create", "app", "reader", "--set-password"], &format!("{MARK}reader-password"))
        .await?
        .output()?;
    let profile: Value = serde_json::from_slice(&fs::read(bed.profile())?)?;
    let mut secrets = vec![
        key.trim().to_string(),
        profile["token"].as_str().context("the profile has a token")?.to_string(),
        field(bed, "access create ci --role viewer", "secret").await?,
        field(bed, "token create", "token").await?,
        field(bed, "webhook add pager --private --url-file @/url", "secret").await?,
        field(bed, "cluster connection app", "password").await?,
    ];
    // A token in the place of a name reaches the audit.
    ensure!(!bed.pgstead(&["access", "revoke", &secrets[2], "--yes"]).await?.succeeded());

    let superuser = bed.superuser("app", "app").await?;
    superuser.batch_execute("set log_statement = 'all'").await?;
    superuser.batch_execute(&format!("create role by_sql password\n'{MARK}sql'")).await?;
    superuser
        .batch_execute(&format!("create table cards (number text primary key); insert into cards values ('{MARK}row')"))
        .await?;
    ensure!(superuser.execute("insert into cards values ($1)", &[&format!("{MARK}row")]).await.is_err());
    ensure!(superuser.batch_execute(&format!("select '{MARK}value'::int")).await.is_err());
    for row in superuser.query("select rolpassword from pg_authid where rolpassword is not null", &[]).await? {
        secrets.extend(row.get::<_, &str>(0).rsplit(':').next().map(str::to_string));
    }
    let is_logged = async || match bed.run_command("logs app --tail 1000").await {
        Ok(log) if log.contains(&format!("{MARK}value")) => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for("the server log has the statements", SOON, is_logged).await?;

    let mut files = BTreeMap::new();
    files_below(&bed.node(1).data_dir().join("secrets"), "", &mut files)?;
    files_below(&bed.folder().join("follower"), "follower/", &mut files)?;
    let text = files.into_values().collect::<String>().replace("\\n", "\n");
    // The first line of a key is mostly the same in all keys.
    let keys: Vec<&str> =
        text.split("BEGIN PRIVATE KEY-----\n").skip(1).filter_map(|key| key.lines().next()?.get(48..)).collect();
    ensure!(keys.len() >= 2, "the node and the follower have keys");
    secrets.extend(keys.into_iter().map(str::to_string));
    secrets.push(MARK.to_string());
    Ok(secrets)
}

/// Makes a report on node 1, checks that it has the files and none of the secrets, and returns its files.
async fn report(
    bed: &Bed,
    name: &str,
    secrets: &[String],
    expected: &[&str],
) -> anyhow::Result<BTreeMap<String, String>> {
    bed.run_command(&format!("report --save @/{name}.tar.gz --config @/n1/node.toml")).await?;
    let (archive, folder) = (bed.folder().join(format!("{name}.tar.gz")), bed.folder().join(name));
    ensure!(fs::metadata(&archive)?.permissions().mode() & 0o777 == 0o600);
    fs::create_dir(&folder)?;
    let words = ["-xzf", &archive.to_string_lossy(), "--strip-components=1", "-C", &folder.to_string_lossy()];
    run(Path::new("tar"), &words, &[]).await?.output()?;
    let mut files = BTreeMap::new();
    files_below(&folder, "", &mut files)?;
    for (file, text) in &files {
        for secret in secrets {
            let line = text.lines().find(|line| line.contains(secret));
            ensure!(line.is_none(), "{file} of the report {name} has {secret}: {line:?}");
        }
    }
    for file in expected.iter().chain(&["versions.txt", "missing.txt", "host/node.toml", "host/gateway.log"]) {
        ensure!(
            files.contains_key(*file),
            "the report {name} lacks {file}: {:?} {:?}",
            files.keys(),
            files.get("missing.txt")
        );
    }
    let has_server_log = |(file, text): (&String, &String)| {
        file.starts_with("host/members/") && text.contains("database system is ready")
    };
    ensure!(files.iter().any(has_server_log), "the report {name} lacks this host's server log");
    Ok(files)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_report_has_no_secret_and_needs_neither_a_quorum_nor_a_daemon() -> anyhow::Result<()> {
    let ((_s3, bucket), mut bed) = (start_s3()?, Bed::with_cluster(2).await?);
    bed.lead_from(1).await?;
    let (_receiver, url) = Receiver::start().await?;
    let secrets = plant(&bed, &bucket, &url).await?;
    let member = bed.member_on("app", 1).await?.name;
    let log = format!("clusters/app/{member}.log");
    let state = [
        "deployment/status.json",
        "deployment/findings.json",
        "deployment/events.json",
        "clusters/app/cluster.json",
        &log,
    ];

    let files = report(&bed, "healthy", &secrets, &state).await?;
    ensure!(
        files["clusters/app/cluster.json"].contains("app.jwt_secret")
            && files["deployment/events.json"].contains("app.jwt_secret")
    );
    ensure!(files[&log].contains("invalid input syntax for type integer: [left out]"), "{}", files[&log]);
    ensure!(files["missing.txt"].lines().all(|line| line.starts_with("host/daemon.log")), "{}", files["missing.txt"]);
    bed.expect_refusal("report --save @/healthy.tar.gz", "exists").await?;

    // A controller that loses its quorum goes on observing, so the node that dies must be the controller.
    let controller = bed.settled_controller().await?;
    bed.kill_node(controller)?;
    let client = bed.client()?;
    let is_lost = async || match client.status().await {
        Ok(status) if status.observed_at.is_none() => Ok(()),
        other => Err(format!("{other:?}")),
    };
    bed.wait_for("no controller answers", SOON, is_lost).await?;
    let files = report(&bed, "no-quorum", &secrets, &state).await?;
    ensure!(files["missing.txt"].contains("no controller answers"), "{}", files["missing.txt"]);

    bed.kill_daemon(1)?;
    let files = report(&bed, "no-daemon", &secrets, &[]).await?;
    ensure!(files["missing.txt"].contains("the deployment's state"), "{}", files["missing.txt"]);
    bed.expect_refusal("report --save @/empty.tar.gz --config @/absent.toml", "nothing to report").await?;
    ensure!(!bed.folder().join("empty.tar.gz").exists());
    Ok(())
}
