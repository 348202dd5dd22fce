//! Tests `pgstead cluster recover` on running clusters, with refusals, cancels and faults.

use crate::support::{Bed, LATER, SOON, session};
use anyhow::{Context, ensure};
use pgstead_types::OperationId;
use pgstead_types::backups::LossFilter;
use rustix::process::Signal;

const SHOP: &str = "create table orders (id serial primary key, note text not null check (note <> '')); \
    create index by_note on orders (note); insert into orders (note) select 'n' || n from generate_series(1, 1000) n; \
    create table items (of_order int references orders); create view newest as select max(id) from orders; \
    grant select on orders to public";

/// A load of `orders` waits at its first row while another session holds the advisory lock 7.
const GATED: &str = "create function gate(int) returns bool language sql as 'select pg_advisory_xact_lock_shared(7); select true'; \
    create table orders (id int check (gate(id))); insert into orders select generate_series(1, 1000)";

const RECOVER: &str = "cluster recover app --table orders --before-drop";

impl Bed {
    async fn has_orders(&self, table: &str) -> anyhow::Result<()> {
        let found = self.sql("app", &format!("select count(*) || ' ' || sum(id) from {table}")).await?;
        ensure!(found == "1000 500500", "{table} has {found}");
        Ok(())
    }

    async fn lacks_orders(&self) -> anyhow::Result<()> {
        ensure!(self.sql("app", "select to_regclass('orders') is null").await? == "t", "the table exists");
        Ok(())
    }

    async fn wait_until_recovery_is_cleaned_up(&self) -> anyhow::Result<()> {
        // The group `pgstead_links` stays. It cannot log in.
        let logins = "select count(*) from pg_roles where rolcanlogin and rolname like 'pgstead_link%'";
        let look = async || anyhow::Ok((self.client()?.clusters().await?.len(), self.sql("app", logins).await?));
        let is_clean = async || match look().await {
            Ok((1, logins)) if logins == "0" => Ok(()),
            other => Err(format!("clusters and logins: {other:?}")),
        };
        self.wait_for("the copy and its login are gone", SOON, is_clean).await
    }

    /// Begins a recovery of the table of [`GATED`], and waits until its load is held. The load goes on when the session ends.
    async fn hold_recovery(&self) -> anyhow::Result<(tokio_postgres::Client, OperationId, usize)> {
        let holder = session(&self.direct("app").await?).await?;
        holder.batch_execute("select pg_advisory_lock(7)").await?;
        self.run_command(&format!("{RECOVER} --no-wait")).await?;
        let waiting = "select count(*) from pg_locks where locktype = 'advisory' and not granted";
        let is_held = async || match self.sql("app", waiting).await {
            Ok(count) if count != "0" => Ok(()),
            other => Err(format!("{other:?}: {:?}", self.run_command("cluster recover app").await)),
        };
        self.wait_for("the load is held", SOON, is_held).await?;
        self.lacks_orders().await?;
        let view = self.client()?.table_recovery("app").await?;
        let host = self.client()?.cluster(&view.copy.to_string()).await?.members.remove(0).node.name;
        let node = self.nodes().iter().find(|node| node.name == host).context("it is one of ours")?.number;
        Ok((holder, view.operation.context("it is running")?.id, node))
    }

    /// Checks that the rows came back once, and drops them for the next round.
    async fn finish_recovery(&self, operation: OperationId) -> anyhow::Result<()> {
        self.run_command(&format!("operation wait {operation} --timeout 3m")).await?;
        self.has_orders("orders").await?;
        self.wait_until_recovery_is_cleaned_up().await?;
        self.wait_healthy("app", LATER).await?;
        self.sql("app", "drop table if exists orders").await.map(drop)
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rare_tables_a_schema_and_a_database_come_back_under_other_names() -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, "", "").await?;
    bed.as_superuser(1, "create database shop owner app").await?;
    bed.as_superuser_in(1, ("app", "shop"), &format!("set role app; {SHOP}")).await?;
    bed.sql("app", &format!("{SHOP}; create schema sales; create table sales.orders as table orders")).await?;
    bed.take_backup().await?;
    let at = bed.insert(1).await?;
    bed.sql("app", "update orders set note = 'oops'; drop schema sales cascade").await?;
    bed.as_superuser(1, "drop database shop").await?;

    bed.expect_refusal(&format!("cluster recover app --table orders --at {at} --as old"), "sales").await?;
    bed.run_command(&format!("cluster recover app --table public.orders --at {at} --as old")).await?;
    bed.has_orders("old where note <> 'oops'").await?;
    bed.run_command(&format!(
        "cluster recover app --schema public --table orders --table items --at {at} --into-schema saved"
    ))
    .await?;
    bed.has_orders("saved.orders left join saved.items on false").await?;
    bed.run_command("cluster recover app --schema sales --before-drop").await?;
    bed.has_orders("sales.orders").await?;
    bed.run_command("cluster recover app --database shop --before-drop --as store").await?;
    ensure!(bed.as_superuser_in(1, ("app", "store"), "table newest").await? == "1000");
    bed.has_orders("orders where note = 'oops'").await?;
    bed.wait_until_recovery_is_cleaned_up().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rare_containers_get_a_table_back() -> anyhow::Result<()> {
    if !crate::runtimes::can_run()? {
        return Ok(());
    }
    let bed = Bed::with_backups(1, "", "--runtime container").await?;
    bed.sql("app", SHOP).await?;
    bed.sql("app", "drop table orders cascade").await?;
    bed.run_command(&format!("{RECOVER} --timeout 2m")).await?;
    bed.has_orders("orders").await?;
    bed.wait_until_recovery_is_cleaned_up().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rare_refusals_leave_the_cluster_untouched() -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, "", "").await?;
    bed.sql("app", "create extension citext; create table orders as select generate_series(1, 1000) id, ''::citext c")
        .await?;
    let at = bed.insert(1).await?;
    bed.sql("app", "drop table orders; drop extension citext").await?;
    std::fs::write(bed.folder().join("spec.toml"), "[databases.ware]\n")?;
    bed.run_command("cluster update app --file @/spec.toml").await?;
    for (options, why) in [
        ("", "has had no table recovery"),
        ("--cancel", "no table recovery is under way"),
        ("--table orders", "exactly one target"),
        (format!("--at {at}").as_str(), "nothing is named"),
        ("--table a.b.c --before-drop", "is not a table's name"),
        ("--table a --table b --as c --before-drop", "--into-schema"),
        ("--table ordres --before-drop", "no drop of table \"ordres\""),
        (format!("--table ordres --at {at}").as_str(), "ordres"),
        ("--table orders --at 2001-01-01T00:00:00Z", "repository near"),
        ("--table orders --before-drop", "citext"),
        ("--database ware --before-drop", "swap the two names"),
    ] {
        bed.expect_refusal(&format!("cluster recover app {options}"), why).await?;
    }
    bed.sql("app", "create extension citext").await?;

    bed.run_command("access create ops --role operator --save @/ops").await?;
    bed.run_command("access create team --role owner --cluster app --save @/team").await?;
    for line in [RECOVER, "cluster recover app"] {
        bed.expect_refusal(&format!("{line} --profile @/ops"), "owner").await?;
    }
    bed.expect_output(&format!("{RECOVER} --as copied --profile @/team"), &["it is back"]).await?;
    bed.has_orders("copied").await?;

    let wal = bed.folder().join(format!("near/clusters/{}/wal", bed.client()?.cluster("app").await?.id));
    let mut left = vec![wal];
    while let Some(path) = left.pop() {
        if path.is_dir() {
            left.extend(std::fs::read_dir(path)?.flatten().map(|entry| entry.path()));
        } else if let Ok(bytes) = std::fs::read(&path) {
            std::fs::write(path, Vec::from_iter(bytes.iter().map(|byte| byte ^ 1)))?;
        }
    }
    bed.expect_refusal(RECOVER, "damaged").await?;
    bed.expect_refusal(&format!("cluster recover app --table orders --at {at}"), "damaged").await?;
    bed.lacks_orders().await?;
    bed.wait_until_recovery_is_cleaned_up().await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rare_holes_in_the_wal_never_pass_an_older_drop_off_as_the_last() -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, "", "").await?;
    // The waits put each drop, and the row, into another piece of WAL.
    for rows in [1000, 5] {
        bed.sql("app", &format!("create table orders as select generate_series(1, {rows}) id")).await?;
        bed.sql("app", "drop table orders").await?;
        bed.wait_protected("app").await?;
    }
    bed.insert(1).await?;
    bed.wait_protected("app").await?;
    let found = bed.client()?.losses("app", None, &LossFilter::default(), 10).await?.losses;
    let [last, older] = &found[..] else { anyhow::bail!("expected two drops, found {found:?}") };

    // A piece's name begins with its end.
    let wal = bed.folder().join(format!("near/clusters/{}/wal", bed.client()?.cluster("app").await?.id));
    let behind = wal.join(format!("{:016X}", last.id.0.lsn.0 + 1));
    let pieces = std::fs::read_dir(&wal)?.flatten().map(|entry| entry.path());
    let piece = pieces.filter(|path| *path > behind).min().context("no piece has the last drop")?;
    let advice = format!("if that is the right one, give --before {}", older.id);
    std::fs::write(&piece, b"damaged")?;
    bed.expect_refusal(RECOVER, &advice).await?;
    std::fs::remove_file(&piece)?;
    bed.expect_refusal(RECOVER, &advice).await?;
    ensure!(bed.client()?.clusters().await?.len() == 1, "a copy was made");
    bed.lacks_orders().await?;
    bed.has_rows("app", "1").await?;

    bed.run_command(&format!("cluster recover app --table orders --before {}", older.id)).await?;
    bed.has_orders("orders").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rare_cancels_leave_nothing_and_a_pause_holds_no_recovery_back() -> anyhow::Result<()> {
    let bed = Bed::with_backups(1, "", "").await?;
    bed.sql("app", GATED).await?;
    bed.sql("app", "drop table orders").await?;
    bed.run_command("cluster pause app").await?;
    for cancel in ["cluster recover app --cancel", "cluster delete app-recovery --purge --yes"] {
        let (holder, operation, _) = bed.hold_recovery().await?;
        for blocked in [RECOVER, "cluster delete app --yes"] {
            bed.expect_refusal(blocked, "cluster recover app --cancel").await?;
        }
        bed.run_command(cancel).await?;
        bed.expect_refusal(&format!("operation wait {operation}"), &operation.to_string()).await?;
        holder.batch_execute("select pg_advisory_unlock(7)").await?;
        bed.wait_until_recovery_is_cleaned_up().await?;
        bed.lacks_orders().await?;
    }
    bed.run_command(RECOVER).await?;
    bed.has_orders("orders").await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn rare_deaths_of_daemons_and_leaders_bring_the_table_back_once() -> anyhow::Result<()> {
    let mut bed = Bed::with_backups(3, "", "").await?;
    bed.sql("app", GATED).await?;
    bed.sql("app", "drop table orders").await?;

    let (holder, operation, node) = bed.hold_recovery().await?;
    let roles = bed.run_command("role list app --output json").await?;
    ensure!(roles.contains("\"app\"") && !roles.contains("pgstead_link"), "the load's login is listed: {roles}");

    // The controller and the copy's daemon die during the load.
    let controller = bed.client()?.status().await?.controller.context("there is a controller")?.name;
    let controller = bed.nodes().iter().find(|node| node.name == controller).context("it is one of ours")?.number;
    for node in std::collections::BTreeSet::from([controller, node]) {
        bed.kill_daemon(node)?;
        bed.start_daemon(node)?;
    }
    drop(holder);
    bed.finish_recovery(operation).await?;

    let (holder, operation, _) = bed.hold_recovery().await?;
    bed.crash_leader("app").await?;
    drop(holder);
    bed.finish_recovery(operation).await?;

    // The commit waits for stopped standbys. Then the copy's daemon dies, and in the second round the leader too.
    for crashes_leader in [false, true] {
        let (holder, operation, node) = bed.hold_recovery().await?;
        let leader = bed.leader_node("app").await?;
        let mut receivers = Vec::from_iter(bed.others(leader).into_iter().flat_map(|node| bed.processes(node)));
        receivers.retain(|process| process.role() == "walreceiver" && process.signal(Signal::STOP));
        drop(holder);
        let waiting = "select count(*) from pg_stat_activity where wait_event = 'SyncRep' and backend_xid is not null";
        let is_committing = async || match (
            bed.client()?.table_recovery("app").await?.operation,
            bed.as_superuser(leader, waiting).await?,
        ) {
            (Some(operation), count) => anyhow::Ok(operation.progress.as_deref() == Some("committing") && count != "0"),
            (None, _) => Ok(false),
        };
        let commits = async || match is_committing().await {
            Ok(true) => Ok(()),
            other => Err(format!("{other:?}")),
        };
        bed.wait_for("the commit waits for the standbys", SOON, commits).await?;
        bed.expect_refusal("cluster recover app --cancel", "cannot be taken back").await?;
        bed.kill_daemon(node)?;
        if crashes_leader {
            bed.kill_node(leader)?;
        }
        receivers.retain(|process| process.signal(Signal::CONT));
        for node in std::collections::BTreeSet::from([node, if crashes_leader { leader } else { node }]) {
            bed.start_daemon(node)?;
        }
        bed.finish_recovery(operation).await?;
    }
    Ok(())
}

mod quick {
    use super::*;

    #[tokio::test(flavor = "multi_thread", worker_threads = 2)]
    async fn a_dropped_table_comes_back_and_overwrites_nothing() -> anyhow::Result<()> {
        let bed = Bed::with_backups(1, "", "").await?;
        bed.sql("app", SHOP).await?;
        bed.sql("app", "drop table orders cascade").await?;
        bed.insert(1).await?;
        let plan = ["it would come back", "by_note", "newest", "items_of_order_fkey", "takes about"];
        bed.expect_output(&format!("{RECOVER} --dry-run"), &plan).await?;
        bed.lacks_orders().await?;

        bed.expect_output(RECOVER, &["it is back", "newest"]).await?;
        bed.has_orders("orders").await?;
        bed.has_rows("app", "1").await?;
        let next = bed.sql("app", "insert into orders (note) values ('new') returning id").await?;
        ensure!(next.parse::<u32>()? > 1000, "the sequence gave {next}");
        bed.sql("app", "truncate orders cascade").await?;
        let refused = format!("{:#}", bed.run_command(RECOVER).await.err().context("the name is taken")?);
        ensure!(refused.contains("--as") && refused.contains("to undo the later truncate"), "{refused}");
        bed.expect_output("operation list", &["recover tables"]).await?;
        bed.expect_output("events", &["the recovery of table public.orders of database app"]).await?;
        bed.wait_until_recovery_is_cleaned_up().await
    }
}
