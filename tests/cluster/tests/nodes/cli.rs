//! Tests the command line: exit codes, text and JSON output, and the commands that the documents show.

use crate::support::{Bed, LATER};
use anyhow::{Context, ensure};
use pgstead_api::client::Profile;
use pgstead_cluster_tests::{Setup, run};
use pgstead_types::spec::ClusterSpec;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::Path;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_token_goes_through_a_pipe_and_a_killed_psql_leaves_no_password() -> anyhow::Result<()> {
    let mut bed = Bed::found(Setup { nodes: 2, ..Setup::default() }, 1).await?;
    let (binary, profile) = (bed.binary().display().to_string(), bed.profile().display().to_string());
    let config = bed.node(2).config().display().to_string();
    let pipe = "\"$0\" token create | \"$0\" node join --config \"$1\" --token -";
    let joined = run(Path::new("sh"), &["-c", pipe, &binary, &config], &[("PGSTEAD_PROFILE", &profile)]).await?;
    joined.output()?;
    bed.start_daemon(2)?;
    bed.wait_reachable(2).await?;

    bed.create_cluster(&ClusterSpec { members: 1, ..ClusterSpec::named("app") }).await?;
    let (programs, temporary) = (bed.folder().join("programs"), bed.folder().join("temporary"));
    fs::create_dir(&programs)?;
    fs::create_dir(&temporary)?;
    // This fake psql prints the password file and the CA file, and then kills the `pgstead psql` that started it.
    let psql = programs.join("psql");
    fs::write(&psql, "#!/bin/sh\ncat \"$PGPASSFILE\" \"$PGSSLROOTCERT\"\nkill -KILL $PPID\n")?;
    fs::set_permissions(&psql, fs::Permissions::from_mode(0o755))?;
    let path = format!("{}:{}", programs.display(), std::env::var("PATH")?);
    let temporary = temporary.display().to_string();
    let env = [("PGSTEAD_PROFILE", profile.as_str()), ("PATH", &path), ("TMPDIR", &temporary)];
    let said = run(bed.binary(), &["psql", "app"], &env).await?;
    let password = bed.connection("app").await?.password;
    ensure!(said.code.is_none() && said.stdout.contains(&password), "{said:?}");
    let left: Vec<_> = fs::read_dir(&temporary)?.flatten().map(|entry| entry.path()).collect();
    ensure!(left.is_empty(), "{left:?}");
    Ok(())
}

fn write_secret(path: &Path, text: &str) -> anyhow::Result<()> {
    fs::write(path, text)?;
    Ok(fs::set_permissions(path, fs::Permissions::from_mode(0o600))?)
}

/// Extracts the `pgstead` commands from Markdown code, without prompts, shell comments and the brackets around optional arguments.
fn commands(text: &str) -> Vec<String> {
    let mut pieces: Vec<&str> = Vec::new();
    let mut in_block = false;
    for line in text.lines() {
        if line.trim_start().starts_with("```") {
            in_block = !in_block;
        } else if in_block {
            pieces.push(line);
        } else {
            pieces.extend(line.split('`').skip(1).step_by(2));
        }
    }
    let clean = |piece: &str| {
        let piece = piece.split(" #").next().unwrap_or_default().trim().trim_start_matches("$ ");
        piece.replace(['[', ']'], "")
    };
    pieces.into_iter().map(clean).filter(|piece| piece.starts_with("pgstead ")).collect()
}

/// Without keep-alives, psql would wait for two hours at the gateway of a host that has lost its power.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn psql_probes_a_silent_gateway_within_seconds() -> anyhow::Result<()> {
    let bed = Bed::start_with(pgstead_cluster_tests::Setup { nodes: 1, ..Default::default() }).await?;
    bed.run_command("cluster create app --members 1").await?;
    let own_socket = r#"\! ss --tcp --options --processes | grep "pid=$PPID,""#;
    let socket = bed.pgstead(&["psql", "app", "--", "-X", "-d", "app", "-c", own_socket]).await?.output()?;
    let timer = socket.split_once("timer:(keepalive,").with_context(|| socket.clone())?.1;
    ensure!(!timer.contains("min"), "{socket}");
    Ok(())
}

mod quick {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn exit_codes_json_and_the_events_of_a_failover_are_as_documented() -> anyhow::Result<()> {
        let bed = Bed::with_cluster(3).await?;
        let code = async |args: &[&str]| bed.pgstead(args).await.map(|said| said.code);

        // One region sends no pings, until an operator asks for the lines.
        let is_quiet = async || match crate::https::send(&bed, 1, None, "GET /metrics HTTP/1.1", b"").await {
            Ok(answer) if !answer.text.contains("pgstead_line_") => Ok(()),
            _ => Err("it has metrics of lines, or no metrics".to_string()),
        };
        bed.wait_for("node 1 sends no pings", LATER, is_quiet).await?;
        let lines = bed.pgstead(&["network", "--nodes"]).await?.output()?;
        ensure!(lines.matches(" up ").count() == 6, "{lines}");

        let help = bed.pgstead(&["--help"]).await?.output()?;
        for line in [
            "0    done",
            "2    wrong usage",
            "3    no such thing",
            "4    refused",
            "5    no server",
            "6    waited in vain",
        ] {
            ensure!(help.contains(line), "--help does not say {line:?}");
        }
        ensure!(code(&["status"]).await? == Some(0));
        ensure!(code(&["cluster", "show"]).await? == Some(2));
        ensure!(code(&["cluster", "create", "No"]).await? == Some(2));
        ensure!(code(&["cluster", "show", "nope"]).await? == Some(3));
        ensure!(code(&["cluster", "create", "app"]).await? == Some(4));
        let elsewhere = bed.folder().join("elsewhere.json");
        let profile = fs::read_to_string(bed.profile())?;
        let mut profile: serde_json::Value = serde_json::from_str(&profile)?;
        profile["servers"] = serde_json::json!(["https://127.0.1.1:1"]);
        write_secret(&elsewhere, &profile.to_string())?;
        let status = ["status", "--profile", &elsewhere.display().to_string()];
        ensure!(code(&status).await? == Some(0), "the nodes that the deployment has named are not asked: {profile}");
        profile["named"] = serde_json::json!([]);
        write_secret(&elsewhere, &profile.to_string())?;
        let unreachable = bed.pgstead(&status).await?;
        ensure!(unreachable.code == Some(5) && unreachable.stderr.contains("--server"), "{unreachable:?}");
        let server = Profile::load(&bed.profile())?.servers.remove(0);
        ensure!(code(&[&status[..], &["--server", &server]].concat()).await? == Some(0));
        ensure!(code(&status).await? == Some(0), "the profile has not learned the nodes from that server");
        let init = bed.pgstead(&["init", "--config", "/dev/zero", "--output", "json"]).await?;
        let error: serde_json::Value = serde_json::from_str(&init.stderr)?;
        ensure!(error["error"]["detail"].as_str().is_some_and(|text| text.contains("larger than")), "{init:?}");
        ensure!(code(&["cluster", "restart", "app", "--timeout", "1ms"]).await? == Some(6));
        // `cluster restart` has timed out, but the daemons continue the restart, so wait until that operation ends.
        let ended = async || {
            let all = bed
                .client()
                .map_err(|error| error.to_string())?
                .operations()
                .await
                .map_err(|error| error.to_string())?;
            let running = all.iter().filter(|operation| !operation.ended()).count();
            if running == 0 { Ok(()) } else { Err(format!("{running} operations run")) }
        };
        bed.wait_for("the restart has ended", LATER, ended).await?;
        bed.wait_healthy("app", LATER).await?;

        let kept = bed.pgstead(&["cluster", "delete", "app"]).await?;
        ensure!(kept.code == Some(2) && kept.stderr.contains("--yes"), "{kept:?}");
        ensure!(bed.client()?.clusters().await?.len() == 1, "a cluster was deleted without an answer");

        for args in [
            vec!["status"],
            vec!["cluster", "list"],
            vec!["cluster", "show", "app"],
            vec!["cluster", "connection", "app"],
            vec!["node", "list"],
            vec!["node", "show", "n1"],
            vec!["member", "list", "--cluster", "app"],
            vec!["volume", "list"],
            vec!["operation", "list"],
            vec!["events", "--cluster", "app"],
            vec!["token", "create"],
        ] {
            let said = bed.pgstead(&[args.clone(), vec!["--output", "json"]].concat()).await?.output()?;
            serde_json::from_str::<serde_json::Value>(&said)
                .with_context(|| format!("{args:?} --output json: {said}"))?;
            // Without `--output json`, each of these `pgstead` commands must print some text too.
            ensure!(!bed.pgstead(&args).await?.output()?.trim().is_empty(), "{args:?} says nothing");
        }
        let said = bed.pgstead(&["cluster", "show", "nope", "--output", "json"]).await?;
        let error: serde_json::Value = serde_json::from_str(&said.stderr)?;
        ensure!(error["error"]["exit"] == 3 && error["error"]["code"] == "not_found", "{error}");
        ensure!(bed.pgstead(&["psql", "app", "--", "-Atc", "select 6 * 7"]).await?.output()?.trim() == "42");

        let before = bed.client()?.events(None, Some("app"), std::time::Duration::ZERO).await?;
        bed.crash_leader("app").await?;
        // Wait for the event `leader_confirmed`: the node that answers requests for events may learn of the new leader slightly later than the
        // controller.
        let client = bed.client()?;
        let has_event = async || match client.events(before.next_after, Some("app"), std::time::Duration::ZERO).await {
            Ok(news) if news.events.iter().any(|event| event.kind == "leader_confirmed") => Ok(()),
            other => Err(format!("{other:?}")),
        };
        bed.wait_for("the events have the new leader", LATER, has_event).await?;
        let after = before.next_after.context("something has happened before")?.to_string();
        let said =
            bed.pgstead(&["events", "--cluster", "app", "--after", &after, "--output", "json"]).await?.output()?;
        let events: serde_json::Value = serde_json::from_str(&said)?;
        let kinds: Vec<&str> =
            events["events"].as_array().context("a list")?.iter().filter_map(|event| event["kind"].as_str()).collect();
        let mut expected = ["epoch_began", "leader_chosen", "leader_promoted", "leader_confirmed"].iter().peekable();
        for kind in &kinds {
            expected.next_if(|next| *next == kind);
        }
        ensure!(expected.peek().is_none(), "the story of a failover is not in {kinds:?}");

        bed.wait_healthy("app", LATER).await?;
        bed.pgstead(&["cluster", "delete", "app", "--now", "--yes"]).await?.output()?;
        ensure!(bed.client()?.clusters().await?.is_empty());
        // The name of the deleted cluster can be used again.
        bed.create_cluster(&ClusterSpec::named("app")).await?;
        Ok(())
    }

    /// Checks that every `pgstead` command in the documentation parses. Each runs with `--help`, so the test needs no nodes.
    #[tokio::test]
    async fn every_command_in_the_documents_parses() -> anyhow::Result<()> {
        let root = Path::new(env!("CARGO_MANIFEST_DIR")).join("../..");
        let binary = pgstead_cluster_tests::pgstead_binary()?;
        let mut seen = 0;
        for document in ["README.md", "ARCHITECTURE.md", "CHANGELOG.md", "docs/connect/connections.md"] {
            for command in commands(&fs::read_to_string(root.join(document))?) {
                let mut words: Vec<&str> = command.split_whitespace().skip(1).collect();
                // Arguments after `--` belong to another program, such as psql.
                let own = words.iter().position(|word| *word == "--").unwrap_or(words.len());
                words.truncate(own);
                words.push("--help");
                let said = run(&binary, &words, &[]).await?;
                ensure!(said.succeeded(), "{document} shows `{command}`, and it says: {}", said.stderr);
                seen += 1;
            }
        }
        ensure!(seen > 10, "only {seen} commands were found");
        Ok(())
    }
}
