//! Tests what the superuser of a cluster in a container can reach.

use super::can_run;
use crate::support::{Bed, SOON};
use anyhow::ensure;
use pgstead_cluster_tests::Setup;
use std::os::unix::fs::{MetadataExt, PermissionsExt};
use tokio::net::TcpListener;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_superuser_cannot_read_signal_or_reach_its_fork_the_node_or_the_network() -> anyhow::Result<()> {
    if !can_run()? {
        return Ok(());
    }
    let bed = Bed::start(1).await?;
    bed.create("app", "--members 1 --runtime container").await?;
    bed.sql("app", "CREATE TABLE kept AS SELECT 7 AS number").await?;
    bed.run_command("cluster fork app other").await?;
    ensure!(bed.sql("other", "SELECT number FROM kept").await? == "7");

    let (own, other) = (bed.postmaster("app", 1).await?.pid, bed.postmaster("other", 1).await?.pid);
    let [own_uid, other_uid] = [own, other].map(|pid| std::fs::metadata(format!("/proc/{pid}/cwd")).map(|it| it.uid()));
    ensure!(own_uid? != other_uid?, "a fork has the user of its source");
    let directory: String = bed.superuser("other", "app").await?.query_one("SHOW data_directory", &[]).await?.get(0);
    let (node, port) = (bed.node(1).data_dir(), bed.client()?.cluster("other").await?.ports.postgres);
    let socket = node.join("run").join(bed.member_on("other", 1).await?.id.short()).join(format!(".s.PGSQL.{port}"));
    let hidden = [directory.into(), socket, node.join("secrets"), node.join("gateway"), "/etc/shadow".into()];
    let hidden = hidden.into_iter().chain([format!("/proc/{other}").into(), "/proc/1".into()]);
    for path in hidden {
        ensure!(path.exists(), "{path:?} is not on the host either");
        let said = bed.shell_in("app", 1, &format!("ls -d {}", path.display())).await?;
        ensure!(said.contains("No such file"), "{said}");
    }
    for (command, expected) in [
        (format!("kill -0 {other}"), "not permitted"),
        ("touch /usr/x /etc/x /x".to_string(), "/x': Read-only"),
        ("grep CapPrm /proc/self/status".to_string(), "0000000000000000"),
        ("grep NoNewPrivs /proc/self/status".to_string(), "1"),
        ("touch /tmp/mine /dev/shm/mine && echo written".to_string(), "written"),
    ] {
        let said = bed.shell_in("app", 1, &command).await?;
        ensure!(said.contains(expected), "{command}: {said}");
    }
    let said = bed.shell_in("other", 1, "ls /tmp/mine /dev/shm/mine").await?;
    ensure!(said.matches("No such file").count() == 2, "{said}");
    let mounts = std::fs::read_to_string(format!("/proc/{own}/mountinfo"))?;
    ensure!(!mounts.contains(" /sys"), "the container holds the host's mounts: {mounts}");

    let listener = TcpListener::bind((bed.node(1).host.as_str(), 0)).await?;
    let (host, outside) = (&bed.node(1).host, listener.local_addr()?.port());
    let dials = async |kind: &str, port: u16| {
        let said = bed.shell_in("app", 1, &format!("bash -c 'echo >/dev/{kind}/{host}/{port}' && echo sent")).await?;
        anyhow::Ok(said == "sent")
    };
    ensure!(!dials("tcp", port).await? && !dials("tcp", outside).await? && !dials("udp", outside).await?);
    ensure!(dials("tcp", bed.client()?.cluster("app").await?.ports.postgres).await?, "it cannot reach its own member");
    bed.run_command(&format!("cluster update app --egress {host}:{outside}")).await?;
    let admitted =
        async || dials("tcp", outside).await.ok().filter(|sent| *sent).map(drop).ok_or("it is refused".into());
    bed.wait_for("the named destination is admitted", SOON, admitted).await?;
    ensure!(!dials("tcp", port).await?, "the other cluster is admitted too");

    // Root ends the leftovers of an upgrade when it removes a member. A link must not make those of the neighbour look like them.
    let own_directory = bed.shell_in("app", 1, "pwd").await?;
    bed.shell_in("other", 1, &format!("ln -s {own_directory} ../pgdata.staging")).await?;
    bed.run_command("cluster delete other --now --yes").await?;
    ensure!(bed.postmaster("app", 1).await?.pid == own, "the removal of its neighbour has killed it");

    // The next guard has another container, and must still find the processes of this one.
    let postmaster = bed.postmaster("app", 1).await?;
    postmaster.signal(rustix::process::Signal::STOP);
    let guard = pgstead_cluster_tests::Process::read(postmaster.parent);
    ensure!(
        guard.is_some_and(
            |guard| guard.words.contains(&"guard".to_string()) && guard.signal(rustix::process::Signal::KILL)
        )
    );
    bed.run_command("cluster delete app --yes").await?;
    let is_fenced = async || if postmaster.is_alive() { Err("it lives".to_string()) } else { Ok(()) };
    bed.wait_for("the frozen postmaster of the dead guard is killed", SOON, is_fenced).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_is_still_trying_its_filter_gets_no_container() -> anyhow::Result<()> {
    let programs = tempfile::tempdir()?;
    let nft = programs.path().join("nft");
    // The trial outlasts the daemon's patience, so the request is refused before and after that.
    std::fs::write(&nft, "#!/bin/sh\n[ \"$1\" = --check ] || PATH=${PATH#*:} exec nft \"$@\"\nexec sleep 15\n")?;
    std::fs::set_permissions(&nft, std::fs::Permissions::from_mode(0o755))?;
    let path = format!("{}:{}", programs.path().display(), std::env::var("PATH")?);
    let bed = Bed::start_with(Setup { nodes: 1, env: vec![("PATH".to_string(), path)], ..Setup::default() }).await?;
    bed.expect_refusal("cluster create app --members 1 --runtime container --no-wait", "n1").await
}
