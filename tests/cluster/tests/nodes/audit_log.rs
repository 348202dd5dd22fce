//! The log for auditors, with Debian's pgaudit and rsyslog.

use crate::support::{Bed, SOON, packaged_postgres, session};
use anyhow::ensure;
use pgstead_cluster_tests::spawn_piped;
use serde_json::Value;
use std::net::TcpListener;
use std::path::{Path, PathBuf};
use std::process::Child;

/// More than one file of the collector holds.
const STATEMENTS: usize = 24;
/// Ends each message in rsyslog's file.
const END: &str = "<end>\n";

struct Rsyslog(Child);

impl Rsyslog {
    fn start(folder: &Path, port: u16) -> anyhow::Result<Self> {
        let (program, folder) = (Path::new("/usr/sbin/rsyslogd"), folder.display());
        ensure!(program.exists(), "{} is missing; run scripts/setup.sh test", program.display());
        let config = format!(
            r#"global(maxMessageSize="9m" workDirectory="{folder}" parser.escapeControlCharactersOnReceive="off")
            module(load="imtcp" maxFrameSize="9000000")
            input(type="imtcp" address="127.0.0.1" port="{port}")
            template(name="whole" type="string" string="%procid% %msg%<end>\n")
            if $app-name == "postgres" then action(type="omfile" file="{folder}/syslog" template="whole")
            "#
        );
        let file = format!("{folder}/rsyslog.conf");
        std::fs::write(&file, config)?;
        Ok(Self(spawn_piped(program, &["-n", "-f", &file, "-i", &format!("{folder}/rsyslog.pid")])?))
    }
}

impl Drop for Rsyslog {
    fn drop(&mut self) {
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}

fn statement(number: usize) -> String {
    format!("SELECT length('{}')\n-- \"line\" two\n, {number} AS last", "x".repeat(1 << 20))
}

/// The statement as pgaudit quotes it.
fn audited(number: usize) -> String {
    statement(number).replace('"', "\"\"")
}

fn kept_files(bed: &Bed, format: &str) -> Vec<PathBuf> {
    let list =
        |directory: PathBuf| std::fs::read_dir(directory).into_iter().flatten().flatten().map(|entry| entry.path());
    let files = list(bed.node(1).data_dir().join("server-logs")).flat_map(list);
    let is_log = |path: &PathBuf| path.file_name().is_some_and(|name| name.to_string_lossy().starts_with('0'));
    files.filter(|path| is_log(path) && path.extension().is_some_and(|found| found == format)).collect()
}

async fn received(bed: &Bed, text: &str) -> anyhow::Result<Vec<String>> {
    let has_it = async || {
        let all = std::fs::read_to_string(bed.folder().join("syslog")).map_err(|error| error.to_string())?;
        let whole =
            Vec::from_iter(all.split_inclusive(END).filter_map(|one| one.strip_suffix(END)).map(str::to_string));
        if whole.iter().any(|one| one.contains(text)) { Ok(whole) } else { Err(format!("{} messages", whole.len())) }
    };
    bed.wait_for(&format!("rsyslog has {text:?}"), SOON, has_it).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn audit_lines_arrive_whole_in_both_forms_although_syslog_was_down() -> anyhow::Result<()> {
    let bed = Bed::with_cluster_and(1, &packaged_postgres()?).await?;
    let port = TcpListener::bind("127.0.0.1:0")?.local_addr()?.port();
    let audit = "--set shared_preload_libraries=pgaudit --set pgaudit.log=read";
    let log = format!("--log format=json --log syslog=127.0.0.1:{port}");
    let restarts = "logging_collector: default -> on (derived) (needs a restart)";
    bed.expect_output(&format!("cluster update app {audit} {log} --restart now"), &[restarts]).await?;

    // Nobody listens yet, and Postgres does not wait.
    let client = session(&bed.read_write("app").await?).await?;
    for number in 0..STATEMENTS {
        client.simple_query(&statement(number)).await?;
    }
    ensure!(bed.finding("app", "syslog_unreachable").await?.contains(&port.to_string()));
    let _server = Rsyslog::start(bed.folder(), port)?;
    let messages = received(&bed, &format!(", {} AS last", STATEMENTS - 1)).await?;
    let mut lines = Vec::new();
    for message in &messages {
        let record: Value = serde_json::from_str(message.strip_prefix("app-1 ").unwrap_or_default())?;
        lines.extend(record["message"].as_str().filter(|text| text.contains("SELECT length('x")).map(str::to_string));
    }
    ensure!(lines.len() == STATEMENTS, "{} lines", lines.len());
    ensure!((0..STATEMENTS).map(audited).all(|text| lines.iter().any(|line| line.contains(&text))), "a line is cut");
    ensure!(kept_files(&bed, "json").len() >= 2, "no rotation: {:?}", kept_files(&bed, "json"));

    // Another format needs no restart, so the session lives.
    bed.run_command("cluster update app --log format=csv").await?;
    client.simple_query(&statement(99)).await?;
    let quoted = audited(99).replace('"', "\"\"");
    ensure!(received(&bed, ", 99 AS last").await?.iter().any(|message| message.contains(&quoted)), "the record is cut");
    ensure!(!kept_files(&bed, "csv").is_empty());
    let is_shown = async || {
        let _logged = client.simple_query("SELECT 'for the operator'").await;
        bed.expect_output("logs app", &["AUDIT: SESSION", "for the operator"]).await.map_err(|error| error.to_string())
    };
    bed.wait_for("the text log has the line", SOON, is_shown).await?;

    // The files outlive the cluster.
    bed.run_command("cluster delete app --purge --yes").await?;
    ensure!(kept_files(&bed, "json").len() >= 2);
    Ok(())
}
