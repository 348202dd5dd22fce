//! The faults that change a member's files. Each goes back to a moment before its group of faults, so it hits acknowledged commits.

use super::sessions::Sessions;
use crate::drill::aim::Hit;
use crate::drill::groups::{Aimed, hit_by};
use crate::drill::parts::Action;
use crate::stage::older_copy::OlderCopy;
use crate::stage::wal_files::Record;
use anyhow::{Context, bail};
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

/// Clients commit for this long after that moment. Postgres has then left the WAL page, which it would otherwise write again.
const AGE: Duration = Duration::from_secs(2);

/// What is noted while the members still run.
#[derive(Default)]
pub struct Damage {
    record: Option<Record>,
    /// Both by the node's name.
    pg_wal: BTreeMap<String, PathBuf>,
    copies: BTreeMap<String, OlderCopy>,
}

impl Damage {
    pub async fn prepare(sessions: &Sessions<'_>, group: &[Aimed<'_>]) -> anyhow::Result<Self> {
        let (nodes, mut damage) = (sessions.site.throwaway()?, Self::default());
        for node in hit_by(group, |fault| fault.action == Action::OlderDisk) {
            let copy = nodes.copy_files(&node).await.with_context(|| format!("cannot copy the files of {node}"))?;
            damage.copies.insert(node, copy);
        }
        for node in hit_by(group, |fault| matches!(fault.action, Action::DamageWal | Action::LoseWal)) {
            damage.pg_wal.insert(node.clone(), nodes.pg_wal(&node)?);
        }
        damage.aim_at_next_record(sessions).await?;
        if !(damage.copies.is_empty() && damage.pg_wal.is_empty()) {
            tokio::time::sleep(AGE).await;
        }
        Ok(damage)
    }

    pub async fn aim_at_next_record(&mut self, sessions: &Sessions<'_>) -> anyhow::Result<()> {
        if !self.pg_wal.is_empty() {
            self.record = Some(sessions.next_record().await?);
        }
        Ok(())
    }

    pub async fn apply(&mut self, action: Action, hit: &Hit) -> anyhow::Result<()> {
        for node in hit {
            let done = match (action, self.record.as_ref().zip(self.pg_wal.get(node))) {
                (Action::DamageWal, Some((record, pg_wal))) => record.flip_bit(pg_wal),
                (Action::LoseWal, Some((record, pg_wal))) => record.drop_tail(pg_wal),
                (Action::OlderDisk, _) => {
                    let copy = self.copies.remove(node).context("a group puts a host's files back only once")?;
                    tokio::task::spawn_blocking(|| copy.put_back()).await?.map_err(anyhow::Error::from)
                }
                _ => bail!("{action} was not prepared on {node}"),
            };
            done.with_context(|| format!("{action} failed on {node}"))?;
        }
        Ok(())
    }
}
