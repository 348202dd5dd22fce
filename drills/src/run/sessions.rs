//! The SQL of faults on a throwaway cluster: locks, readers that block replay and large transactions, and the cleanup after them.

use super::log::Lists;
use super::site::{DATABASE, Site};
use crate::drill::aim::Hit;
use crate::drill::parts::{Action, Fault, Reader};
use crate::load::{Target, TargetError};
use crate::stage::deployment::{STEP_TIME, wait_for};
use crate::stage::wal_files::Record;
use anyhow::{Context, anyhow, bail, ensure};
use pgstead_api::view::{ClusterView, MemberView, Phase, Role};
use pgstead_types::Bytes;
use std::time::Duration;
use tokio::sync::oneshot;
use tokio_postgres::{Client, Config};

const TABLES: &str = "create table if not exists reports (n int); create table if not exists ballast (filler text)";
/// The WAL of one row of ballast. Short rows make replay take its time.
const ROW: Bytes = Bytes(160);
const REPLAY_WAITS: &str = "select exists (select from pg_locks where relation = 'reports'::regclass and not granted)";
/// The first record that is not written yet. `pg_walfile_name_offset` would give the segment before for a segment's first byte.
const NEXT_RECORD: &str =
    "select file_name, (file_offset - 1)::int8 from pg_walfile_name_offset(pg_current_wal_insert_lsn() + 1)";
/// For a member of a cluster that counts as healthy.
const LOGIN_TIME: Duration = Duration::from_secs(10);

/// An open transaction that keeps running a query. It ends when this is dropped.
pub struct OpenTransaction {
    _end: oneshot::Sender<()>,
}

impl OpenTransaction {
    /// The last statement is not awaited: a commit may wait for ever, and that is for the clients to find.
    fn keep(client: Client, last: &'static str) -> Self {
        let (end, mut ended) = oneshot::channel::<()>();
        tokio::spawn(async move {
            while ended.try_recv() == Err(oneshot::error::TryRecvError::Empty) {
                if client.batch_execute("select pg_sleep(0.3)").await.is_err() {
                    return;
                }
            }
            let _ = client.batch_execute(last).await;
        });
        Self { _end: end }
    }
}

/// Reaches the members in the roles that `cluster` shows.
pub struct Sessions<'a> {
    pub site: &'a Site<'a>,
    pub cluster: &'a ClusterView,
}

impl Sessions<'_> {
    /// As the database's owner, so that a reader without privileges may read them.
    pub async fn create_tables(target: &Target) -> anyhow::Result<()> {
        target.in_a_session(async |client| client.batch_execute(TABLES).await).await.context("cannot create tables")
    }

    async fn superuser(&self, member: &MemberView) -> anyhow::Result<Client> {
        let mut config = Config::new();
        config.host_path(self.site.throwaway()?.run_directory(&member.node.name, member.id));
        config.port(self.cluster.ports.postgres).user("postgres").dbname(DATABASE);
        let client = Target::plain(config).connect_within(LOGIN_TIME).await;
        client.map_err(|why| anyhow!("the superuser cannot log in on {}: {why}", member.name))
    }

    async fn owner(&self, member: &MemberView) -> anyhow::Result<Client> {
        let api = &self.site.deployment.api;
        let mut view = api.connection(&self.site.deployment.cluster).await?;
        let node = api.nodes().await?.into_iter().find(|node| node.id == member.node.id).context("its node is gone")?;
        (view.database, view.direct.hosts, view.direct.url) = (DATABASE.into(), vec![node.host], String::new());
        let client = Target::of(&view, &view.direct)?.connect_within(LOGIN_TIME).await;
        client.map_err(|why| anyhow!("the database's owner cannot log in on {}: {why}", member.name))
    }

    async fn on_leader(&self) -> anyhow::Result<Client> {
        let leader = self.cluster.members.iter().find(|member| member.role == Role::Leader);
        self.superuser(leader.context("the cluster has no leader")?).await
    }

    pub async fn next_record(&self) -> anyhow::Result<Record> {
        let row = self.on_leader().await?.query_one(NEXT_RECORD, &[]).await.map_err(TargetError::from)?;
        Ok(Record { segment: row.get(0), offset: row.get::<_, i64>(1).try_into()? })
    }

    pub async fn begin(&self, fault: &Fault, hit: &Hit) -> anyhow::Result<Vec<OpenTransaction>> {
        let (first, last) = match fault.action {
            Action::BlockReplay => return self.block_replay(fault.reader, hit).await,
            Action::LockCatalog => {
                let verb = if fault.reindex { "reindex" } else { "lock" };
                (format!("begin; {verb} table pg_catalog.{}", fault.catalog), "commit")
            }
            Action::LargeTransaction => {
                let rows = fault.size.0 / ROW.0;
                (
                    format!("begin; insert into ballast select repeat('x', 100) from generate_series(1, {rows})"),
                    "rollback",
                )
            }
            other => bail!("{other} is not done in a session"),
        };
        let client = self.on_leader().await?;
        execute(&client, &first).await?;
        Ok(vec![OpenTransaction::keep(client, last)])
    }

    /// The standbys' readers use a table, and the leader takes its exclusive lock, as `TRUNCATE` or `ALTER TABLE` would.
    async fn block_replay(&self, reader: Reader, hit: &Hit) -> anyhow::Result<Vec<OpenTransaction>> {
        let mut readers = Vec::new();
        for member in self.cluster.members.iter().filter(|member| hit.contains(&member.node.name)) {
            let client = match reader {
                Reader::Owner => self.owner(member).await?,
                Reader::Superuser => self.superuser(member).await?,
            };
            execute(&client, "begin; select from reports").await?;
            readers.push(client);
        }
        execute(&self.on_leader().await?, "begin; lock table reports; commit").await?;
        for client in &readers {
            let waits = async || match client.query_one(REPLAY_WAITS, &[]).await {
                Ok(row) if !row.get::<_, bool>(0) => Err("it has not reached the lock".to_string()),
                // An error means that Postgres or pgstead has ended the reader already.
                _ => Ok(()),
            };
            wait_for("replay waits for the reader", STEP_TIME / 4, waits).await?;
        }
        Ok(readers.into_iter().map(|client| OpenTransaction::keep(client, "rollback")).collect())
    }

    /// The load's lists on a leader that acknowledges no write. It must have every row once its epoch is confirmed.
    pub async fn lists_of_leader(&self) -> anyhow::Result<Lists> {
        ensure!(self.cluster.phase == Phase::Confirmed, "it has no confirmed leader");
        let client = self.on_leader().await?;
        let is_standby = client.query_one("select pg_is_in_recovery()", &[]).await.map_err(TargetError::from)?;
        ensure!(!is_standby.get::<_, bool>(0), "its leader is in recovery");
        let rows = client.query("select key, list from lists", &[]).await.map_err(TargetError::from)?;
        Ok(rows.iter().map(|row| (row.get(0), row.get(1))).collect())
    }

    /// Succeeds if every member takes a login and has replayed the leader's WAL.
    pub async fn check_members(&self) -> anyhow::Result<()> {
        let position = self.on_leader().await?.query_one("select pg_current_wal_flush_lsn()::text", &[]).await;
        let position: String = position.map_err(TargetError::from)?.get(0);
        let has_replayed = format!("select pg_last_wal_replay_lsn() >= '{position}'");
        for member in self.standbys() {
            let client = self.superuser(member).await?;
            let replays = async || match client.query_one(&has_replayed, &[]).await {
                Ok(row) if row.get::<_, Option<bool>>(0) == Some(true) => Ok(()),
                Ok(_) => Err(format!("it is before {position}")),
                Err(error) => Err(TargetError::from(error).to_string()),
            };
            wait_for(&format!("{} has replayed", member.name), LOGIN_TIME, replays).await?;
        }
        Ok(())
    }

    /// Removes the ballast, and takes a checkpoint on every member. No recovery reads the WAL before it again, so damage that nothing has
    /// met cannot add up with the damage of a later fault.
    pub async fn leave_wal_behind(&self) -> anyhow::Result<()> {
        let leader = self.on_leader().await?;
        execute(&leader, "truncate ballast").await?;
        execute(&leader, "checkpoint").await?;
        self.check_members().await?;
        for member in self.standbys() {
            execute(&self.superuser(member).await?, "checkpoint").await?;
        }
        Ok(())
    }

    fn standbys(&self) -> impl Iterator<Item = &MemberView> {
        self.cluster.members.iter().filter(|member| member.role != Role::Leader)
    }
}

async fn execute(client: &Client, text: &str) -> anyhow::Result<()> {
    let done = tokio::time::timeout(STEP_TIME, client.batch_execute(text)).await;
    let done = done.map_or(Err(TargetError::Timeout(STEP_TIME)), |done| Ok(done?));
    done.map_err(|why| anyhow!("`{text}` failed: {why}"))
}
