//! Everything that watches a deployment and must not slow it down. Clients of a killed node go on at the next one.

use super::https::Nodes;
use crate::outage::PATIENCE;
use anyhow::ensure;
use http_body_util::BodyExt;
use pgstead_api::webhooks::AddWebhook;
use pgstead_cluster_tests::Testbed;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering::Relaxed};
use std::time::Duration;
use tokio::net::TcpListener;
use tokio::task::JoinSet;

pub const STREAMS: usize = 200;
pub const PAGES: usize = 20;
const HOOKS: [&str; 2] = ["role-change", "pre-stop"];
/// Notes its run, and hangs until its file is removed.
const HANGING_HOOK: &str = "#!/bin/sh\nprintf . >>\"$(dirname \"$0\")/runs\"\nwhile [ -e \"$0\" ]; do sleep 1; done\n";
const WEBHOOK: &str = "dead";
/// A page refreshes this often. A client also waits this long before it connects again.
const SECOND: Duration = Duration::from_secs(1);

#[derive(Default)]
struct Counts {
    streams_opened: AtomicUsize,
    /// The confirmations of a new leader that streams have brought.
    confirmations: AtomicUsize,
    pages: AtomicUsize,
    webhook_connections: AtomicUsize,
}

pub struct Watchers {
    tasks: JoinSet<()>,
    counts: Arc<Counts>,
    hooks: PathBuf,
}

impl Watchers {
    /// Returns when all streams are open and pages arrive.
    pub async fn start(bed: &Testbed, nodes: &Nodes, hooks: &Path) -> anyhow::Result<Self> {
        std::fs::write(hooks.join("runs"), "")?;
        for name in HOOKS {
            // A daemon must not find the file before it is executable.
            let draft = hooks.join("draft");
            std::fs::write(&draft, HANGING_HOOK)?;
            std::fs::set_permissions(&draft, std::fs::Permissions::from_mode(0o755))?;
            std::fs::rename(draft, hooks.join(name))?;
        }
        let (mut tasks, counts) = (JoinSet::new(), Arc::new(Counts::default()));
        let listener = TcpListener::bind("127.0.0.1:0").await?;
        let url = format!("http://{}/", listener.local_addr()?);
        tasks.spawn(never_answer(listener, counts.clone()));
        bed.client()?
            .add_webhook(&AddWebhook { name: WEBHOOK.into(), url, private: true, ..Default::default() })
            .await?;
        for number in 0..STREAMS {
            tasks.spawn(follow_events(nodes.clone(), number, counts.clone()));
        }
        for number in 0..PAGES {
            tasks.spawn(keep_page_open(nodes.clone(), number, counts.clone()));
        }
        let are_watching = async || match (counts.streams_opened.load(Relaxed), counts.pages.load(Relaxed)) {
            (STREAMS.., PAGES..) => Ok(()),
            (streams, pages) => Err(format!("{streams} streams are open, and {pages} pages have arrived")),
        };
        bed.wait_for("all watchers are watching", PATIENCE, are_watching).await?;
        Ok(Self { tasks, counts, hooks: hooks.to_path_buf() })
    }

    /// Describes the work that the watchers have caused. Fails if one kind has caused none, because the round then proves nothing.
    pub async fn stop(mut self, bed: &Testbed) -> anyhow::Result<String> {
        let runs = self.hooks.join("runs");
        let hook_runs = || std::fs::read(&runs).unwrap_or_default().len();
        let has_run = async || if hook_runs() > 0 { Ok(()) } else { Err("none has".to_string()) };
        bed.wait_for("a hook has run", PATIENCE, has_run).await?;
        self.tasks.shutdown().await;
        bed.client()?.remove_webhook(WEBHOOK).await?;
        for name in HOOKS {
            std::fs::remove_file(self.hooks.join(name))?;
        }
        let Counts { confirmations, pages, webhook_connections, .. } = &*self.counts;
        let [told, pages, attempts] = [confirmations, pages, webhook_connections].map(|count| count.load(Relaxed));
        let text = format!(
            "{told} streams told of the new leader, {pages} pages, {attempts} webhook attempts, {} hook runs",
            hook_runs()
        );
        ensure!(told > 0 && attempts > 0, "some watchers were idle: {text}");
        Ok(text)
    }
}

async fn never_answer(listener: TcpListener, counts: Arc<Counts>) {
    let mut held = Vec::new();
    while let Ok((connection, _)) = listener.accept().await {
        counts.webhook_connections.fetch_add(1, Relaxed);
        held.push(connection);
    }
}

async fn follow_events(nodes: Nodes, number: usize, counts: Arc<Counts>) {
    for turn in number..usize::MAX {
        // A killed node ends its streams with an error.
        let _ = follow_at(&nodes, turn, &counts).await;
        tokio::time::sleep(SECOND).await;
    }
}

async fn follow_at(nodes: &Nodes, turn: usize, counts: &Counts) -> anyhow::Result<()> {
    let mut connection = nodes.connect(turn).await?;
    let mut stream = connection.open("/v1/events/stream?after=now").await?;
    counts.streams_opened.fetch_add(1, Relaxed);
    while let Some(frame) = stream.frame().await {
        if frame?.data_ref().is_some_and(|data| String::from_utf8_lossy(data).contains("leader_confirmed")) {
            counts.confirmations.fetch_add(1, Relaxed);
        }
    }
    Ok(())
}

async fn keep_page_open(nodes: Nodes, number: usize, counts: Arc<Counts>) {
    // People do not open their pages in the same millisecond.
    tokio::time::sleep(SECOND.mul_f64(number as f64 / PAGES as f64)).await;
    for turn in number..usize::MAX {
        let _ = refresh_at(&nodes, turn, &counts).await;
        tokio::time::sleep(SECOND).await;
    }
}

async fn refresh_at(nodes: &Nodes, turn: usize, counts: &Counts) -> anyhow::Result<()> {
    let mut connection = nodes.connect(turn).await?;
    let mut each_second = tokio::time::interval(SECOND);
    loop {
        each_second.tick().await;
        connection.read("/ui").await?;
        counts.pages.fetch_add(1, Relaxed);
    }
}
