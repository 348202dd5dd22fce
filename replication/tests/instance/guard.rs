//! Tests the guard with a real Postgres: which processes die when the guard or the postmaster dies, and that a fence leaves no process.

use crate::support::*;
use pgstead_replication::guard::{GuardEvent, GuardPaths};
use pgstead_replication::proc::{self, ProcessId};
use pgstead_types::report::PostgresSeen;
use rustix::process::Signal;

/// Starts a long query and returns its backend's process. That backend does not notice the postmaster's death while it computes.
async fn busy_backend(member: &Member) -> ProcessId {
    let app = member.app().await.unwrap();
    let pid: i32 = value(&app, "SELECT pg_backend_pid()").await.parse().unwrap();
    tokio::spawn(async move {
        let _ = app.batch_execute("SELECT count(*) FROM generate_series(1, 100000000000)").await;
    });
    // Wait until the query runs, because an idle backend would notice the postmaster's death and exit.
    let admin = member.admin().await;
    let text = format!("SELECT count(*) FROM pg_stat_activity WHERE pid = {pid} AND state = 'active'");
    let computes = async || (value(&admin, &text).await == "1").then_some(());
    until("the backend is busy", computes).await;
    ProcessId::of(pid).expect("the backend runs")
}

/// Sends SIGSTOP to all descendants of the guard, and repeats until a scan finds no new process.
fn freeze_below(guard: ProcessId) {
    let mut told = Vec::new();
    loop {
        let all = proc::descendants_of(guard.pid).unwrap().into_iter().map(|process| process.id());
        let new: Vec<ProcessId> = all.filter(|process| !told.contains(process)).collect();
        if new.is_empty() {
            return;
        }
        for process in &new {
            process.signal(Signal::STOP).unwrap();
        }
        told.extend(new);
    }
}

#[tokio::test]
async fn when_the_guard_is_killed_its_postgres_ends_with_a_busy_backend() {
    let cluster = Cluster::new();
    let member = cluster.leader(1, &[], 0).await;
    let backend = busy_backend(&member).await;
    let postmaster = member.postmaster().await;
    member.guard().await.signal(Signal::KILL).unwrap();
    let gone = async || (!postmaster.is_alive() && !backend.is_alive()).then_some(());
    until("Postgres ends with its guard", gone).await;
    let down = async || matches!(member.instance.probe().await, PostgresSeen::Down { .. }).then_some(());
    until("the instance is down without a guard", down).await;
    member.start().await;
}

/// The kernel's OOM killer prefers processes with a higher `oom_score_adj`, so backends must not inherit the daemon's low value.
#[tokio::test]
async fn only_the_guard_and_the_postmaster_are_protected_from_the_oom_killer() {
    let score = |pid: i32| std::fs::read_to_string(format!("/proc/{pid}/oom_score_adj")).unwrap().trim().to_string();
    // Set the value that the service manager gives the daemon. An unprivileged process can only raise its value, so fall back to 100.
    let given = |score: &&str| std::fs::write("/proc/self/oom_score_adj", score).is_ok();
    let daemons = ["-900", "100"].into_iter().find(given).unwrap();
    let cluster = Cluster::new();
    let member = cluster.leader(1, &[], 0).await;
    let app = member.app().await.unwrap();
    let backend = value(&app, "SELECT pg_backend_pid()").await.parse().unwrap();
    assert_eq!(score(member.guard().await.pid), daemons);
    assert_eq!(score(member.postmaster().await.pid), daemons);
    assert_eq!(score(backend), "0");
}

#[tokio::test]
async fn when_the_postmaster_is_killed_a_busy_backend_is_killed_and_only_then_is_it_down() {
    let cluster = Cluster::new();
    let member = cluster.leader(1, &[], 0).await;
    let backend = busy_backend(&member).await;
    let mut events = member.instance.guard_events();
    let postmaster = member.postmaster().await;
    postmaster.signal(Signal::KILL).unwrap();
    let event = tokio::time::timeout(PATIENCE, events.recv()).await.unwrap().unwrap();
    match event {
        GuardEvent::Exited { exit, tree_empty } => {
            assert_eq!((exit.postmaster, exit.signal, tree_empty), (postmaster, Some(9), false));
        }
        other => panic!("expected the end of the postmaster, heard {other:?}"),
    }
    assert_eq!(tokio::time::timeout(PATIENCE, events.recv()).await.unwrap().unwrap(), GuardEvent::Emptied);
    assert!(!backend.is_alive());
    member.instance.fence().await.unwrap();
    let status = member.instance.guard_status().await.unwrap().unwrap();
    assert!(status.tree_empty && status.postmaster.is_none());
    assert!(matches!(member.instance.probe().await, PostgresSeen::Down { clean: None }));
    member.start().await;
}

#[tokio::test]
async fn a_fence_also_kills_programs_that_a_backend_has_started() {
    let cluster = Cluster::new();
    let member = cluster.leader(1, &[], 0).await;
    let backend = busy_backend(&member).await;
    let admin = member.admin().await;
    tokio::spawn(async move {
        let _ = admin.batch_execute("COPY (SELECT 1) TO PROGRAM 'setsid sleep 1000'").await;
    });
    let guard = member.guard().await;
    let sleeps = async || {
        let below = proc::descendants_of(guard.pid).unwrap();
        below.into_iter().find(|stat| proc::command_line(stat.pid).first().is_some_and(|word| word == "sleep"))
    };
    let sleep = until("the program of a backend runs", sleeps).await.id();
    member.instance.fence().await.unwrap();
    assert!(!backend.is_alive() && !sleep.is_alive());
    assert!(proc::descendants_of(guard.pid).unwrap().is_empty());
    member.instance.fence().await.unwrap();
}

#[tokio::test]
async fn a_frozen_postgres_is_unresponsive_and_can_be_fenced() {
    let cluster = Cluster::new();
    let member = cluster.leader(1, &[], 0).await;
    let guard = member.guard().await;
    freeze_below(guard);
    assert!(matches!(member.instance.probe().await, PostgresSeen::Unresponsive { .. }));
    member.instance.fence().await.unwrap();
    assert!(matches!(member.instance.probe().await, PostgresSeen::Down { .. }));
}

#[tokio::test]
async fn a_stopped_postmaster_is_unresponsive_although_the_kept_backend_answers() {
    let cluster = Cluster::new();
    let member = cluster.leader(1, &[], 0).await;
    let postmaster = member.postmaster().await;
    assert!(matches!(member.instance.probe().await, PostgresSeen::Primary(_)));
    postmaster.signal(Signal::STOP).unwrap();
    let is_stopped = async || proc::Stat::read(postmaster.pid).filter(|stat| stat.state == 'T');
    until("the postmaster has stopped", is_stopped).await;
    let seen = member.instance.probe().await;
    postmaster.signal(Signal::CONT).unwrap();
    assert!(matches!(&seen, PostgresSeen::Unresponsive { why } if why.contains("stopped or blocked")), "{seen:?}");
    assert!(matches!(member.instance.probe().await, PostgresSeen::Primary(_)));
}

#[tokio::test]
async fn processes_that_outlive_a_killed_guard_are_fenced_by_the_next_guard() {
    fence_what_outlives_a_guard(Cluster::new()).await;
}

#[tokio::test]
async fn the_next_guard_fences_the_processes_of_an_earlier_container() {
    let Some(cluster) = Cluster::isolated() else { return };
    fence_what_outlives_a_guard(cluster).await;
}

async fn fence_what_outlives_a_guard(cluster: Cluster) {
    let member = cluster.leader(1, &[], 0).await;
    let guard = member.guard().await;
    freeze_below(guard);
    let postmaster = member.postmaster().await;
    guard.signal(Signal::KILL).unwrap();
    until("the guard is gone", async || (!guard.is_alive()).then_some(())).await;
    assert!(postmaster.is_alive(), "a stopped process does not take the signal of its parent's death");
    let unknown = async || matches!(member.instance.probe().await, PostgresSeen::Unresponsive { .. }).then_some(());
    until("processes without a guard are not down", unknown).await;
    assert!(member.instance.start_standby(HOLDING).await.is_err(), "never a second postmaster");
    member.instance.fence().await.unwrap();
    assert!(!postmaster.is_alive());
    member.start().await;
}

#[tokio::test]
#[expect(clippy::disallowed_methods, reason = "a stand-in for a Postgres that ends slowly")]
async fn a_process_seen_in_the_data_directory_is_tracked_after_it_leaves_the_directory() {
    use std::io::{BufRead, BufReader, Write};
    use std::os::unix::process::{CommandExt, ExitStatusExt};
    let cluster = Cluster::new();
    let member = cluster.member(1).await;
    let data_dir = member.instance.config().data_dir.clone();
    std::fs::create_dir(&data_dir).unwrap();
    // An exiting process loses its working directory just before it disappears, too briefly to test. So a shell named `postgres` simulates
    // that state: it leaves the data directory and keeps running.
    let program = cluster.folder.join("postgres");
    std::fs::copy("/bin/sh", &program).unwrap();
    let user = postgres_user();
    let mut leaving = std::process::Command::new(program)
        .args(["-c", "read _; cd /; echo left; read _"])
        .current_dir(&data_dir)
        .uid(user.uid)
        .gid(user.gid)
        .stdin(std::process::Stdio::piped())
        .stdout(std::process::Stdio::piped())
        .spawn()
        .unwrap();
    let guard = member.instance.ensure_guard().await.unwrap();
    assert!(!guard.status().await.unwrap().tree_empty);
    leaving.stdin.as_mut().unwrap().write_all(b"leave\n").unwrap();
    let mut said = String::new();
    BufReader::new(leaving.stdout.as_mut().unwrap()).read_line(&mut said).unwrap();
    assert_eq!(said, "left\n");
    for _ in 0..2 {
        assert!(!guard.status().await.unwrap().tree_empty, "it may still write");
    }
    member.instance.fence().await.unwrap();
    assert_eq!(leaving.try_wait().unwrap().and_then(|status| status.signal()), Some(Signal::KILL.as_raw()));
}

/// Every postmaster is hidden from a container's `/proc` for a moment. A shell that its user may not read stays so until it runs a program.
#[tokio::test]
async fn a_hidden_postmaster_is_awaited_and_one_that_stays_hidden_is_killed() {
    use std::os::unix::fs::PermissionsExt;
    let Some(cluster) = Cluster::isolated() else { return };
    let member = cluster.leader(1, &[], 0).await;
    member.stop().await;
    let shell = member.instance.config().run_dir.join("hidden");
    std::fs::copy("/bin/sh", &shell).unwrap();
    std::fs::set_permissions(&shell, std::fs::Permissions::from_mode(0o711)).unwrap();
    let guard = member.instance.ensure_guard().await.unwrap();
    let start = async |script: &str| guard.start(shell.clone(), vec!["-c".to_string(), script.to_string()]).await;

    let refusal = start("sleep 1000; true").await.unwrap_err().to_string();
    assert!(refusal.contains("is not in /proc"), "{refusal}");
    let is_empty = async || proc::descendants_of(guard.process().pid).unwrap().is_empty().then_some(());
    until("the guard has killed what it cannot watch", is_empty).await;

    let postmaster = start("sleep 0.1; exec sleep 1000").await.unwrap();
    assert_eq!(guard.status().await.unwrap().postmaster, Some(postmaster));
    member.instance.fence().await.unwrap();
}

#[tokio::test]
async fn the_guard_outlives_its_client_and_a_second_guard_is_refused() {
    replace_guards(Cluster::new()).await;
}

#[tokio::test]
async fn releasing_the_guard_of_a_container_kills_no_running_postgres() {
    let Some(cluster) = Cluster::isolated() else { return };
    replace_guards(cluster).await;
}

async fn replace_guards(cluster: Cluster) {
    let member = cluster.leader(1, &[], 0).await;
    let (guard, postmaster) = (member.guard().await, member.postmaster().await);
    let config = member.instance.config();
    drop(member);
    let instance = pgstead_replication::Instance::open((*config).clone()).await.unwrap();
    let (sender, _) = tokio::sync::broadcast::channel(4);
    let second = pgstead_replication::GuardClient::spawn(
        &config.guard,
        &postgres_user(),
        &config.run_dir,
        &config.data_dir,
        sender,
    )
    .await;
    let error = second.err().expect("a second guard").to_string();
    assert!(error.contains("another guard"), "{error}");
    assert!(instance.release_guard().await.is_err(), "a guard with processes does not quit");
    let status = instance.guard_status().await.unwrap().unwrap();
    assert_eq!(status.postmaster, Some(postmaster));
    instance.fence().await.unwrap();
    instance.release_guard().await.unwrap();
    assert!(!guard.is_alive(), "the released guard still holds its lock");
    for _ in 0..20 {
        let next = instance.ensure_guard().await.unwrap().process();
        instance.release_guard().await.unwrap();
        assert!(!next.is_alive(), "the released guard still holds its lock");
    }
}

#[tokio::test]
async fn another_process_on_the_socket_is_not_taken_for_the_guard() {
    let cluster = Cluster::new();
    let member = cluster.member(1).await;
    let paths = GuardPaths::under(&member.instance.config().run_dir);
    let _listener = std::os::unix::net::UnixListener::bind(&paths.socket).unwrap();
    assert!(member.instance.guard_if_any().await.is_none());
    let mut other = ProcessId::of_self();
    other.start_time += 1;
    std::fs::write(&paths.state, serde_json::to_vec(&other).unwrap()).unwrap();
    assert!(member.instance.guard_if_any().await.is_none());
}

/// The daemon runs as root, and signals the postmaster that a guard names.
#[tokio::test]
async fn a_false_guard_cannot_name_a_process_outside_its_container() {
    use serde_json::{Value, json};
    use std::io::{BufRead, BufReader, Write};
    let Some(cluster) = Cluster::isolated() else { return };
    let member = cluster.member(1).await;
    let paths = GuardPaths::under(&member.instance.config().run_dir);
    let (listener, own) = (std::os::unix::net::UnixListener::bind(&paths.socket).unwrap(), ProcessId::of_self());
    std::fs::write(&paths.state, serde_json::to_vec(&own).unwrap()).unwrap();
    std::thread::spawn(move || {
        let stream = listener.accept().unwrap().0;
        for line in BufReader::new(&stream).lines().map_while(Result::ok) {
            let asked: Value = serde_json::from_str(&line).unwrap();
            let reply = match asked["request"].as_str() {
                Some("hello") => json!({"hello": {"guard": own, "version": 2}}),
                Some("subscribe") => json!("subscribed"),
                _ => json!({"status": {"postmaster": own, "tree_empty": false}}),
            };
            writeln!(&stream, "{}", json!({"v": 2, "id": asked["id"], "reply": reply})).unwrap();
        }
    });
    let status = member.instance.guard_status().await;
    // Dropping the cluster kills the process that this file names.
    std::fs::remove_file(&paths.state).unwrap();
    let error = format!("{:?}", status.unwrap_err());
    assert!(error.contains("belongs to user 0"), "{error}");
}

#[tokio::test]
async fn the_guard_refuses_other_versions_and_malformed_requests_and_keeps_running() {
    use std::io::{BufRead, BufReader, Write};
    let cluster = Cluster::new();
    let member = cluster.leader(1, &[], 0).await;
    let socket = GuardPaths::under(&member.instance.config().run_dir).socket;
    let answers = tokio::task::spawn_blocking(move || {
        let mut stream = std::os::unix::net::UnixStream::connect(socket).unwrap();
        stream.set_read_timeout(Some(PATIENCE)).unwrap();
        stream
            .write_all(
                b"{\"v\":9,\"id\":1,\"request\":\"status\"}\nnoise\n{\"v\":1,\"id\":2,\"request\":{\"dance\":1}}\n\
                  {\"v\":1,\"id\":3,\"request\":\"status\"}\n",
            )
            .unwrap();
        BufReader::new(stream).lines().take(4).map(Result::unwrap).collect::<Vec<_>>()
    });
    let answers = answers.await.unwrap();
    assert!(answers[..3].iter().all(|answer| answer.contains("refused")), "{answers:?}");
    assert!(answers[3].contains("\"tree_empty\":false"), "{answers:?}");
}

#[tokio::test]
async fn a_guard_uses_little_memory() {
    let cluster = Cluster::new();
    let member = cluster.leader(1, &[], 0).await;
    let status = std::fs::read_to_string(format!("/proc/{}/status", member.guard().await.pid)).unwrap();
    let line = status.lines().find(|line| line.starts_with("RssAnon")).unwrap().to_string();
    let kib: u64 = line.split_whitespace().nth(1).unwrap().parse().unwrap();
    assert!(kib < 4096, "a node runs one per member: {line}");
}
