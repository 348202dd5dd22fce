//! Tests users' replication slots: they are listed, limited by the WAL budget, and reported before and after they are lost.

use crate::support::{Bed, LATER, SOON, session};
use anyhow::{Context, ensure};
use pgstead_api::view::SlotView;
use pgstead_cluster_tests::Target;
use pgstead_types::slots::WalBudget;
use pgstead_types::spec::ClusterSpec;
use tokio_postgres::{Client, NoTls};

/// Connects as the superuser through the member's Unix socket, the only way in which that role can log in.
async fn superuser(bed: &Bed, node: usize) -> anyhow::Result<Client> {
    let port = bed.connection("app").await?.direct.port;
    let run = bed.node(node).data_dir().join("run");
    let has_socket = |path: &std::path::PathBuf| path.join(format!(".s.PGSQL.{port}")).exists();
    let socket = async || {
        let folders = std::fs::read_dir(&run).map_err(|error| error.to_string())?;
        let folder = folders.flatten().map(|entry| entry.path()).find(has_socket).ok_or("no socket is there")?;
        let mut options = tokio_postgres::Config::new();
        options.host_path(folder).port(port).user("postgres").dbname("app");
        // The superuser's commits in this test need not wait for a standby.
        options.options("-c synchronous_commit=local");
        options.connect(NoTls).await.map_err(|error| error.to_string())
    };
    let (client, connection) = bed.wait_for("the superuser is let in", SOON, socket).await?;
    tokio::spawn(connection);
    Ok(client)
}

async fn slot(bed: &Bed, name: &str) -> Result<SlotView, String> {
    let client = bed.client().map_err(|error| error.to_string())?;
    let view = client.cluster("app").await.map_err(|error| error.to_string())?;
    let slots = view.slots.ok_or("its slots were not looked at")?;
    let found = slots.slots.iter().find(|slot| slot.name == name);
    found.cloned().ok_or_else(|| format!("it has only {:?}", slots.slots))
}

/// Waits until every member runs with `budget` as its `max_slot_wal_keep_size`.
async fn wait_for_budget(bed: &Bed, budget: &str) -> anyhow::Result<()> {
    let connection = bed.connection("app").await?;
    for node in bed.nodes() {
        let target = Target::under_name(&connection, &node.host, node.host.parse()?, connection.direct.port)?;
        let has = async || {
            let client = session(&target).await.map_err(|error| error.to_string())?;
            let row = client.query_one("SHOW max_slot_wal_keep_size", &[]).await.map_err(|error| error.to_string())?;
            let found: String = row.get(0);
            if found == budget { Ok(()) } else { Err(format!("{} has {found}", node.name)) }
        };
        bed.wait_for(&format!("{} keeps {budget} for a slot", node.name), SOON, has).await?;
    }
    Ok(())
}

/// Waits until every member, leader or standby, has a replication slot for each other member.
async fn wait_for_member_slots(bed: &Bed) -> anyhow::Result<()> {
    for node in bed.nodes() {
        let admin = superuser(bed, node.number).await?;
        let count = "SELECT count(*) FROM pg_replication_slots WHERE slot_name ~ '^[0-9a-f]{32}_1$'";
        let has = async || {
            let found: i64 = admin.query_one(count, &[]).await.map_err(|error| error.to_string())?.get(0);
            if found == 2 { Ok(()) } else { Err(format!("{} has {found}", node.name)) }
        };
        bed.wait_for(&format!("{} has a slot for each other member", node.name), SOON, has).await?;
    }
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_users_slot_is_reported_before_and_after_it_is_lost_and_members_keep_streaming() -> anyhow::Result<()> {
    let bed = Bed::start(3).await?;
    let settings = [("wal_keep_size", "0"), ("min_wal_size", "32MB")];
    let settings = settings.map(|(name, value)| (name.to_string(), value.to_string())).into();
    let slot_wal_budget: WalBudget = "2GB".parse()?;
    bed.create_cluster(&ClusterSpec { settings, slot_wal_budget, ..ClusterSpec::named("app") }).await?;
    wait_for_budget(&bed, "2GB").await?;
    wait_for_member_slots(&bed).await?;

    let leader = bed.leader_node("app").await?;
    let admin = superuser(&bed, leader).await?;
    admin.batch_execute("SELECT pg_create_physical_replication_slot('barman', true)").await?;
    let seen = bed.wait_for("the slot is shown", SOON, async || slot(&bed, "barman").await).await?;
    ensure!(seen.member.is_none() && !seen.active && !seen.lost, "{seen:?}");

    let said = bed.pgstead(&["cluster", "update", "app", "--slot-wal-budget", "256MB"]).await?;
    ensure!(said.output()?.contains("256MB"), "what is asked for now is said");
    wait_for_budget(&bed, "256MB").await?;

    // A slot may retain 16 WAL segments. Write 12 segments, and later enough to exceed that limit. Wait for the standbys after each
    // segment, so that their slots survive and only the user's slot is invalidated.
    let keep_up = "SELECT count(*) FROM pg_stat_replication WHERE flush_lsn >= pg_current_wal_flush_lsn()";
    let fill = async |segments: usize| -> anyhow::Result<()> {
        for _ in 0..segments {
            admin.batch_execute("CREATE TABLE more (id int)").await?;
            admin.batch_execute("DROP TABLE more").await?;
            admin.batch_execute("SELECT pg_switch_wal()").await?;
            let kept_up = async || {
                let row = admin.query_one(keep_up, &[]).await.map_err(|error| error.to_string())?;
                if row.get::<_, i64>(0) == 2 { Ok(()) } else { Err("not both of them".to_string()) }
            };
            bed.wait_for("the standbys have this segment", SOON, kept_up).await?;
        }
        Ok(admin.batch_execute("CHECKPOINT").await?)
    };
    fill(12).await?;
    let near = bed.finding("app", "slot_near_budget").await?;
    ensure!(near.contains("barman") && near.contains("256.0 MiB"), "{near}");
    let lost = async || {
        fill(3).await.map_err(|error| error.to_string())?;
        slot(&bed, "barman").await.and_then(|slot| if slot.lost { Ok(()) } else { Err(format!("{slot:?}")) })
    };
    bed.wait_for("the slot is lost", LATER, lost).await?;
    let named = bed.finding("app", "slot_lost").await?;
    ensure!(named.contains("barman"), "{named}");
    let shown = bed.pgstead(&["cluster", "show", "app"]).await?;
    ensure!(shown.output()?.contains("slot_lost"), "the loser is named");

    // The invalidation of the user's slot must cause no rebuild of a member, and pgstead must leave it to the user to drop that slot.
    let view = bed.wait_healthy("app", LATER).await?;
    ensure!(view.members.iter().all(|member| member.incarnation == 1), "{:?}", view.members);
    ensure!(slot(&bed, "barman").await.is_ok_and(|slot| slot.lost), "a user's slot was dropped");
    Ok(())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn the_slot_budget_is_automatic_by_default_and_an_invalid_budget_is_refused() -> anyhow::Result<()> {
    let bed = Bed::with_cluster(1).await?;
    let client = bed.client()?;
    // The default limit on the WAL that a slot retains depends on this machine's free disk space, so only its range is checked. Unit tests
    // cover the formula.
    let measured = async || {
        let view = client.cluster("app").await.map_err(|error| error.to_string())?;
        let slots = view.slots.ok_or("its slots were not looked at")?;
        let budget = slots.budget_bytes.ok_or("it has no limit")?;
        if slots.automatic { Ok(budget) } else { Err(format!("{slots:?}")) }
    };
    let budget = bed.wait_for("the budget is shown", SOON, measured).await?;
    ensure!((512 << 20..=64 << 30).contains(&budget), "{budget}");
    let said = bed.pgstead(&["cluster", "update", "app", "--slot-wal-budget", "8"]).await?;
    ensure!(said.code == Some(2) && said.stderr.contains("8GB"), "{said:?}");
    let shown = bed.pgstead(&["cluster", "show", "app"]).await?;
    shown.output()?.contains("(automatic)").then_some(()).context("how it is set is shown")
}
