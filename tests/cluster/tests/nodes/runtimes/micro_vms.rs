//! Tests members in microVMs. Without KVM a guest is many times slower than its host, so these are long tests.

use super::can_run;
use crate::support::{Bed, LATER, LONG_LEASE, SOON, session};
use anyhow::{Context, ensure};
use pgstead_cluster_tests::{Process, Setup, run_blocking, vm_table, wait_until_gone};
use rustix::process::Signal;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};

const IN_VM: &str = "--runtime vm --image official";

impl Bed {
    async fn for_vms(nodes: usize, config: &str) -> anyhow::Result<Self> {
        let bed =
            Self::start_with(Setup { nodes, config: format!("{config}\n{}", vm_table()), ..Setup::default() }).await?;
        bed.add_image("official").await.map(|()| bed)
    }

    async fn has_no_monitor(&self) -> anyhow::Result<()> {
        let none_runs = async || {
            let all = self.nodes().iter().flat_map(|node| self.processes(node.number));
            all.into_iter()
                .find(|process| process.role() == "postmaster")
                .map_or(Ok(()), |left| Err(format!("{left} runs")))
        };
        self.wait_for("no microVM runs", SOON, none_runs).await
    }
}

fn disk_of(monitor: &Process) -> anyhow::Result<PathBuf> {
    let options = monitor.words.iter().flat_map(|word| word.split(','));
    let mut files = options.filter_map(|option| option.strip_prefix("file="));
    Ok(files.find(|file| file.ends_with("vm.disk")).context("the monitor has no data disk")?.into())
}

/// The number of flushes that the guest's disks have completed.
async fn flushes(bed: &Bed) -> anyhow::Result<u64> {
    let disks = bed.shell_in("app", 1, "cat /proc/diskstats").await?;
    let counts = disks.lines().filter_map(|line| line.split_whitespace().nth(18)?.parse::<u64>().ok());
    Ok(counts.sum())
}

mod long {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "it boots microVMs"]
    async fn one_member_is_isolated_and_keeps_its_commits_through_every_kill() -> anyhow::Result<()> {
        if !can_run()? {
            return Ok(());
        }
        let mut bed = Bed::for_vms(1, "").await?;
        bed.expect_refusal("cluster create app --runtime vm", "image").await?;
        bed.run_command(&format!("cluster create app --members 1 --memory 768MB {IN_VM}")).await?;
        bed.sql("app", "CREATE TABLE t (id int PRIMARY KEY)").await?;
        bed.expect_refusal("cluster update app --runtime container", "microVM").await?;
        let has_warned = std::fs::read_to_string(bed.node(1).log())?.contains("runs without KVM");
        ensure!(has_warned == pgstead_drills::check_kvm().is_err());

        let monitor = bed.postmaster("app", 1).await?;
        let status = std::fs::read_to_string(format!("/proc/{}/status", monitor.pid))?;
        ensure!(!status.contains("Uid:\t0") && status.contains("Seccomp:\t2"), "{status}");
        let boot_id = "/proc/sys/kernel/random/boot_id";
        ensure!(bed.shell_in("app", 1, &format!("cat {boot_id}")).await? != std::fs::read_to_string(boot_id)?.trim());
        ensure!(bed.shell_in("app", 1, "id -u").await? == "999");
        let secrets = bed.node(1).data_dir().join("secrets");
        ensure!(bed.shell_in("app", 1, &format!("ls {}", secrets.display())).await?.contains("No such file"));
        let listener = tokio::net::TcpListener::bind("127.0.0.1:0").await?;
        let port = listener.local_addr()?.port();
        let superuser = bed.superuser("app", "app").await?;
        superuser.batch_execute("CREATE EXTENSION dblink").await?;
        // The listener never answers, so a connection that is admitted times out.
        let dials = async |host: &str, expected: &str| {
            let dial = format!("SELECT dblink_connect('host={host} port={port} connect_timeout=2')");
            let said = format!("{:?}", superuser.batch_execute(&dial).await);
            if said.contains(expected) { Ok(()) } else { Err(said) }
        };
        for host in ["127.0.0.1", "169.254.77.2"] {
            dials(host, "Connection refused").await.map_err(anyhow::Error::msg)?;
        }
        bed.run_command(&format!("cluster update app --egress 127.0.0.1:{port}")).await?;
        bed.wait_for("the named destination is admitted", SOON, async || dials("127.0.0.1", "timeout expired").await)
            .await?;

        let is_limited = async || {
            let limits = bed.shell_in("app", 1, "cat /proc/self/limits").await.map_err(|error| error.to_string())?;
            limits
                .lines()
                .find(|line| line.starts_with("Max data size") && line.matches("unlimited").count() == 1)
                .map(drop)
                .ok_or(limits.clone())
        };
        bed.wait_for("sessions have a limit of memory", SOON, is_limited).await?;
        let said = format!("{:?}", superuser.batch_execute("SELECT length(repeat(repeat('x', 1000000), 450))").await);
        ensure!(said.contains("out of memory"), "{said}");

        let before = flushes(&bed).await?;
        for id in 1..=5 {
            bed.insert(id).await?;
        }
        ensure!(flushes(&bed).await? >= before + 5, "a commit has not flushed the disk");
        let disk = disk_of(&monitor)?;
        let used_bytes = || std::fs::metadata(&disk).map_or(0, |file| file.blocks() * 512);
        let large = "CREATE TABLE large AS SELECT repeat('x', 1000) FROM generate_series(1, 32000)";
        superuser.batch_execute(&format!("{large}; CHECKPOINT")).await?;
        let full_bytes = used_bytes();
        superuser.batch_execute("DROP TABLE large").await?;
        superuser.batch_execute("CHECKPOINT").await?;
        let shrinks =
            async || (used_bytes() + (24 << 20) < full_bytes).then_some(()).ok_or(format!("{} bytes", used_bytes()));
        bed.wait_for("the host gets the space of a dropped table back", SOON, shrinks).await?;
        superuser.batch_execute("DO $$ BEGIN RAISE LOG 'said in the guest'; END $$").await?;
        let is_logged =
            async || bed.expect_output("logs app", &["said in the guest"]).await.map_err(|it| it.to_string());
        bed.wait_for("the guest's log reaches the host", SOON, is_logged).await?;

        bed.kill_daemon(1)?;
        bed.start_daemon(1)?;
        bed.wait_healthy("app", LATER).await?;
        bed.insert(6).await?;
        ensure!(monitor.is_alive(), "the restart of the daemon has ended the guest");

        // Postgres dies in the guest, the monitor dies, and the guard of a frozen monitor dies.
        for id in 7..=9 {
            let (monitor, epoch) = (bed.postmaster("app", 1).await?, bed.client()?.cluster("app").await?.epoch);
            bed.insert(id).await?;
            match id {
                7 => drop(bed.shell_in("app", 1, "read pid <postmaster.pid; kill -9 $pid").await),
                8 => ensure!(monitor.signal(Signal::KILL)),
                _ => ensure!(
                    monitor.signal(Signal::STOP)
                        && Process::read(monitor.parent).is_some_and(|it| it.signal(Signal::KILL))
                ),
            }
            ensure!(wait_until_gone(&[monitor], SOON).is_empty(), "the monitor has survived fault {id}");
            bed.leader_after("app", epoch).await?;
            bed.wait_healthy("app", LATER).await?;
        }
        bed.has_rows("app", "1 2 3 4 5 6 7 8 9").await?;

        bed.run_command("cluster delete app --yes").await?;
        bed.has_no_monitor().await?;
        bed.run_command("cluster undelete app").await?;
        bed.has_rows("app", "1 2 3 4 5 6 7 8 9").await?;
        bed.run_command("cluster delete app --now --yes").await?;
        bed.has_no_monitor().await?;
        let is_gone = async || if disk.exists() { Err("it is there".to_string()) } else { Ok(()) };
        bed.wait_for("the disk is removed", SOON, is_gone).await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "it boots microVMs"]
    async fn a_disk_with_errors_is_replayed_by_its_guest_and_keeps_its_commits() -> anyhow::Result<()> {
        if !can_run()? {
            return Ok(());
        }
        let mut bed = Bed::for_vms(1, "").await?;
        bed.run_command(&format!("cluster create app --members 1 {IN_VM}")).await?;
        bed.sql("app", "CREATE TABLE t (id int PRIMARY KEY)").await?;
        bed.insert(1).await?;
        let (monitor, epoch) = (bed.postmaster("app", 1).await?, bed.client()?.cluster("app").await?.epoch);
        let disk = disk_of(&monitor)?.display().to_string();
        bed.kill_daemon(1)?;
        ensure!(monitor.signal(Signal::KILL) && wait_until_gone(&[monitor], SOON).is_empty());
        run_blocking(Path::new("/sbin/debugfs"), &["-w", "-R", "ssv state 3", &disk])?.output()?;
        bed.start_daemon(1)?;
        bed.leader_after("app", epoch).await?;
        bed.wait_healthy("app", LATER).await?;
        bed.has_rows("app", "1").await?;
        bed.expect_output("logs app", &["its journal is replayed"]).await?;
        let superblock = run_blocking(Path::new("/sbin/dumpe2fs"), &["-h", &disk])?.output()?;
        ensure!(!superblock.contains("with errors"), "{superblock}");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "it boots microVMs"]
    async fn a_killed_or_frozen_leader_is_replaced_and_nothing_is_lost() -> anyhow::Result<()> {
        if !can_run()? {
            return Ok(());
        }
        let bed = Bed::for_vms(3, LONG_LEASE).await?;
        bed.run_command(&format!("cluster create app --members 3 {IN_VM}")).await?;
        bed.wait_healthy("app", LATER).await?;
        let writers = bed.writers().await?;
        bed.crash_leader("app").await?;
        bed.wait_healthy("app", LATER).await?;

        let leader = bed.leader_node("app").await?;
        let monitor = bed.postmaster("app", leader).await?;
        ensure!(monitor.signal(Signal::STOP));
        bed.leader_leaves("app", leader).await?;
        ensure!(wait_until_gone(&[monitor], LATER).is_empty(), "the frozen guest is not fenced");
        bed.wait_healthy("app", LATER).await?;
        bed.lead_from(leader).await?;
        bed.nothing_is_lost(writers).await.map(drop)
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "it boots microVMs"]
    async fn a_session_moves_with_a_switchover() -> anyhow::Result<()> {
        if !can_run()? {
            return Ok(());
        }
        let bed = Bed::for_vms(2, "[gateway]\nhold_ms = 60000").await?;
        bed.run_command(&format!("cluster create app --members 2 {IN_VM}")).await?;
        bed.wait_healthy("app", LATER).await?;
        let client = session(&bed.read_write("app").await?).await?;
        client.batch_execute("SET work_mem = '77MB'").await?;
        let ask = client.prepare("SELECT current_setting('work_mem'), pg_postmaster_start_time()::text").await?;
        let before = client.query_one(&ask, &[]).await?;
        bed.lead_from(3 - bed.leader_node("app").await?).await?;
        let after = client.query_one(&ask, &[]).await?;
        ensure!(after.get::<_, &str>(0) == "77MB", "the session has lost its setting");
        ensure!(after.get::<_, &str>(1) != before.get::<_, &str>(1), "the same Postgres has answered");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "it boots microVMs"]
    async fn the_guard_ends_a_frozen_guest_when_its_lease_expires() -> anyhow::Result<()> {
        if !can_run()? {
            return Ok(());
        }
        let bed = Bed::for_vms(3, "[timing]\nlease_ms = 20000").await?;
        bed.run_command(&format!("cluster create app --members 2 --durability asynchronous {IN_VM}")).await?;
        bed.wait_healthy("app", LATER).await?;
        let leader = bed.leader_node("app").await?;
        let monitor = bed.postmaster("app", leader).await?;
        let daemon =
            bed.processes(leader).into_iter().find(|process| process.role() == "daemon").context("no daemon")?;
        ensure!(daemon.signal(Signal::STOP) && monitor.signal(Signal::STOP));
        bed.leader_leaves("app", leader).await?;
        ensure!(!monitor.is_alive(), "another member leads while the old guest could wake up");
        bed.sql("app", "CREATE TABLE later ()").await?;
        ensure!(daemon.signal(Signal::CONT));
        bed.wait_healthy("app", LATER).await.map(drop)
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "it boots microVMs"]
    async fn backups_and_forks_cross_between_the_runtimes() -> anyhow::Result<()> {
        if !can_run()? {
            return Ok(());
        }
        let bed = Bed::for_vms(1, "").await?;
        std::fs::write(bed.folder().join("key"), bed.run_command("repository new-key").await?)?;
        bed.run_command("repository add near --url @/near --recovery-key-file @/key").await?;
        bed.run_command(&format!("cluster create app --members 1 --repository near {IN_VM}")).await?;
        bed.sql("app", "CREATE TABLE t (id int PRIMARY KEY)").await?;
        bed.wait_protected("app").await?;
        let moment = bed.insert(1).await?;
        bed.insert(2).await?;
        bed.wait_protected("app").await?;
        bed.restores(&format!("--at {moment}"), "1").await?;

        bed.run_command("cluster fork app branch").await?;
        bed.has_rows("branch", "1 2").await?;
        ensure!(disk_of(&bed.postmaster("branch", 1).await?).is_ok());
        bed.run_command("cluster delete branch --now --yes").await?;

        bed.run_command("cluster restore app outside --runtime container").await?;
        bed.has_rows("outside", "1 2").await?;
        ensure!(bed.postmaster("outside", 1).await?.program == "postgres");
        Ok(())
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "it boots microVMs"]
    async fn an_image_whose_postgres_exits_is_taken_back() -> anyhow::Result<()> {
        if !can_run()? {
            return Ok(());
        }
        let bed = Bed::for_vms(1, "").await?;
        bed.add_image("broken").await?;
        bed.add_image("cron").await?;
        bed.run_command(&format!("cluster create app --members 1 {IN_VM}")).await?;
        bed.expect_refusal("cluster update app --image broken --restart now", "broken on purpose").await?;
        bed.wait_healthy("app", LATER).await?;
        bed.run_command("cluster update app --image cron --restart now").await?;
        bed.all_members_print("test -e /usr/share/postgresql/15/extension/pg_cron.control && echo cron", "cron").await
    }

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    #[ignore = "it boots microVMs"]
    async fn a_running_guest_gets_the_space_of_a_grown_volume() -> anyhow::Result<()> {
        if !can_run()? {
            return Ok(());
        }
        let mut bed = Bed::for_vms(1, "").await?;
        let pools = bed.node(1).data_dir().join("pools").display().to_string();
        let run = |script: &str| run_blocking(Path::new("sh"), &["-ec", script, &pools])?.output();
        // The pool moves to a file system that can grow. The testbed unmounts it.
        bed.kill_daemon(1)?;
        run(r#"mv "$0" "$0.old"; mkdir "$0"; mount -t tmpfs -o size=2g pgstead-test "$0"; cp -a "$0.old/." "$0""#)?;
        bed.start_daemon(1)?;
        bed.wait_for("the node is reachable", SOON, async || bed.are_reachable(1).await).await?;
        bed.run_command(&format!("cluster create app --members 1 --memory 768MB --volume-size 512MB {IN_VM}")).await?;
        let monitor = bed.postmaster("app", 1).await?;
        let mounts = bed.shell_in("app", 1, "cat /proc/mounts").await?;
        let mount = mounts.lines().find(|line| line.contains(" ext4 rw")).with_context(|| mounts.clone())?;
        let disk = mount.trim_start_matches("/dev/").split(' ').next().unwrap_or_default();
        let has_size = async |wanted_mb: std::ops::Range<usize>| {
            // The list has a header, and a line for each group of blocks.
            let groups = bed.shell_in("app", 1, &format!("cat /proc/fs/ext4/{disk}/mb_groups")).await;
            let size_mb = groups.map_err(|error| format!("{error:#}"))?.lines().skip(1).count() * 128;
            wanted_mb.contains(&size_mb).then_some(()).ok_or(format!("{size_mb} MB"))
        };
        has_size(1900..2100).await.map_err(anyhow::Error::msg)?;

        run(r#"mount -o remount,size=3g "$0""#)?;
        bed.wait_for("the guest has the new space", SOON, async || has_size(2800..3100).await).await?;
        ensure!(monitor.is_alive(), "the guest was restarted");
        Ok(())
    }
}
