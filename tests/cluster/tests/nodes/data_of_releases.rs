//! Tests that this build opens the data of each released version: the record, keys, the node's state files and the Postgres data.

use crate::support::{Bed, LATER, SOON, session};
use anyhow::{Context, bail, ensure};
use pgstead_cluster_tests::{Setup, run};
use serde_json::Value;
use std::fs;
use std::path::Path;

/// Checks that `now` contains every JSON value of `before`. Additional fields and array elements are allowed.
fn is_kept(before: &Value, now: &Value, json_path: &str) -> anyhow::Result<()> {
    match (before, now) {
        (Value::Object(before), Value::Object(now)) => before.iter().try_for_each(|(key, value)| {
            is_kept(value, now.get(key).unwrap_or(&Value::Null), &format!("{json_path}.{key}"))
        }),
        (Value::Array(before), Value::Array(now)) => before.iter().try_for_each(|value| {
            let kept = now.iter().any(|now| is_kept(value, now, json_path).is_ok());
            if kept { Ok(()) } else { bail!("{json_path} has no {value} any more") }
        }),
        _ if before == now => Ok(()),
        _ => bail!("{json_path} was {before}, and is {now}"),
    }
}

/// Unpacks the data directory that release `version` stored, and writes a matching `node.toml`.
async fn unpack(bed: &Bed, version: &str) -> anyhow::Result<()> {
    let node = bed.node(1);
    let archive = Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("stored/{version}.tar.xz"));
    let (archive, folder) = (archive.display().to_string(), node.folder.display().to_string());
    let args = ["--extract", "--xz", "--no-same-owner", "--preserve-permissions", "--file", &archive, "--directory"];
    run(Path::new("tar"), &[&args[..], &[&folder]].concat(), &[]).await?.output()?;
    let data = node.data_dir().display().to_string();
    let mut run_as = "";
    if rustix::process::geteuid().is_root() {
        run_as = "run_as = \"postgres\"\n";
        let script = "chown -R postgres: \"$0\"/run/* \"$0\"/pools/default/*";
        run(Path::new("sh"), &["-c", script, &data], &[]).await?.output()?;
    }
    // The node must use the address and ports that its stored record has. No other test uses this address.
    let config = format!(
        "name = \"db1\"\nhost = \"127.0.77.1\"\nport = 19480\ndata_dir = \"{data}\"\n{run_as}ports = {{ first = 19481, last = 19499 }}\n"
    );
    fs::write(node.config(), config)?;
    fs::copy(node.data_dir().join("secrets/admin.json"), bed.profile())?;
    Ok(())
}

/// Fails unless the node exports each series. A series is written without the values of its labels: `name{cluster,member}`.
async fn check_metrics(bed: &Bed, released: &Value) -> Result<(), String> {
    let answer = crate::https::send(bed, 1, None, "GET /metrics HTTP/1.1", b"").await;
    let text = answer.map_err(|error| format!("{error:#}"))?.text;
    let without_values = |line: &str| line.split('"').step_by(2).collect::<String>().replace('=', "");
    let present: Vec<String> = text.lines().map(without_values).collect();
    let is_exported = |series: &str| present.iter().any(|line| line.split(' ').next() == Some(series));
    let mut wanted = released.as_array().into_iter().flatten().filter_map(Value::as_str);
    wanted.find(|series| !is_exported(series)).map_or(Ok(()), |series| Err(format!("{series} is not in {text}")))
}

mod quick {
    use super::*;

    /// Opens the stored data directory of each pgstead release in turn. Separate tests could not run in parallel, because all these directories
    /// use the same address and ports.
    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn data_stored_by_each_release_opens_completely() -> anyhow::Result<()> {
        for version in ["0.1.0", "0.2.0", "d7676c0c", "1.0.0"] {
            let mut bed = Bed::prepared(Setup { nodes: 1, ..Setup::default() }).await?;
            unpack(&bed, version).await?;
            bed.start_daemon(1)?;
            bed.wait_healthy("app", LATER).await?;
            let text =
                fs::read_to_string(Path::new(env!("CARGO_MANIFEST_DIR")).join(format!("stored/{version}.json")))?;
            let before: Value = serde_json::from_str(&text)?;
            let says = async |args: &[&str]| -> anyhow::Result<Value> {
                let said = bed.pgstead(&[args, &["--output", "json"]].concat()).await?.output()?;
                serde_json::from_str(&said).with_context(|| format!("{args:?} says {said}"))
            };
            let mut cluster = before["cluster"].clone();
            // The cluster's epoch must be higher than the old release stored it, because each start of a leader begins a new epoch and adds a
            // history entry.
            let epoch = cluster.as_object_mut().and_then(|fields| fields.remove("epoch")).context("an epoch")?;
            let now = says(&["cluster", "show", "app"]).await?;
            ensure!(now["epoch"].as_u64() > epoch.as_u64(), "{}", now["epoch"]);
            is_kept(&cluster, &now, version)?;
            is_kept(&before["events"], &says(&["events"]).await?["events"], version)?;
            is_kept(&before["operations"], &says(&["operation", "list"]).await?, version)?;
            for (command, output) in before["outputs"].as_object().into_iter().flatten() {
                let args: Vec<&str> = command.split(' ').collect();
                is_kept(output, &says(&args).await?, &format!("{version}: {command}"))?;
            }
            let exported = async || check_metrics(&bed, &before["metrics"]).await;
            bed.wait_for("the metrics of the release are exported", SOON, exported).await?;

            // A cluster of these releases leaves its shared certificate automatically. Its CA stays, so its connection strings keep working.
            if matches!(version, "0.1.0" | "0.2.0") {
                let has_own_leaves = async || {
                    let events = says(&["events"]).await.map_err(|error| format!("{error:#}"))?.to_string();
                    if events.contains("the shared certificate is erased") { Ok(()) } else { Err(events) }
                };
                bed.wait_for("the members trust only node keys", SOON, has_own_leaves).await?;
            }

            // The login wakes a cluster that the release has put to sleep.
            let asleep: Vec<&str> =
                before["asleep"].as_array().into_iter().flatten().filter_map(Value::as_str).collect();
            for name in ["app"].into_iter().chain(asleep) {
                let client = session(&bed.read_write(name).await?.with_channel_binding()).await?;
                let row =
                    client.query_one("SELECT count(*), max(text) FROM kept WHERE text = md5(id::text)", &[]).await?;
                ensure!(row.get::<_, i64>(0) == 1000, "{version}: rows of {name} are missing");
            }
            // The cluster that an old release created must also accept changes: a new setting and a rotated password.
            bed.pgstead(&["cluster", "update", "app", "--set", "work_mem=16MB"]).await?.output()?;
            bed.pgstead(&["cluster", "password", "app", "--rotate"]).await?.output()?;
            session(&bed.read_write("app").await?).await?;
        }
        Ok(())
    }
}
