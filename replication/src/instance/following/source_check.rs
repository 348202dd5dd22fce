//! Asks a head's source for its identifier and history, and keeps the head's slot there. It uses only replication commands, because a
//! source may allow nothing else. `psql` sends them, so the login is exactly that of the WAL receiver.

use super::source_login::SourceLogin;
use crate::instance::wal::timelines;
use crate::instance::{Instance, InstanceConfig, InstanceError};
use crate::postgres_programs::Program;
use crate::remote::quote_identifier;
use crate::run::RunError;
use pgstead_types::report::following::WalHistory;
use pgstead_types::{Position, Timeline};
use std::time::Duration;

/// libpq tries one host after another, each for its `connect_timeout`.
const TIME_PER_HOST_MAX: Duration = Duration::from_secs(10);
/// The longest part of a source's error message that goes into a report.
const MESSAGE_CHARS_MAX: usize = 400;

/// A source's answers to `IDENTIFY_SYSTEM` and `TIMELINE_HISTORY`.
#[derive(Clone, PartialEq, Eq, Debug)]
pub struct SourceAnswer {
    pub system_identifier: String,
    pub wal: WalHistory,
}

impl Instance {
    /// Identifies the source. If it is the `expected` system, the head's slot is made there too, because a failover loses it.
    /// The credentials are written by this call, and only read by the future. So it cannot bring them back after a promise.
    pub fn ask_source(
        &self,
        login: &SourceLogin,
        expected: Option<String>,
    ) -> impl Future<Output = Result<SourceAnswer, InstanceError>> + use<> {
        let (config, login) = (self.config(), login.clone());
        let conninfo = login.write(&config);
        async move {
            let session = Commands { config: &config, login: &login, conninfo: conninfo? };
            let answer = session.identify().await?;
            if !login.server.is_pgstead && expected.is_none_or(|expected| expected == answer.system_identifier) {
                session.ensure_slot().await?;
            }
            Ok(answer)
        }
    }
}

struct Commands<'a> {
    config: &'a InstanceConfig,
    login: &'a SourceLogin,
    conninfo: String,
}

impl Commands<'_> {
    async fn identify(&self) -> Result<SourceAnswer, InstanceError> {
        let row = self.run("IDENTIFY_SYSTEM").await?;
        let (system_identifier, end) = parse_identity(&row).ok_or_else(|| self.error("it did not identify itself"))?;
        let history = match end.timeline {
            Timeline(1) => String::new(),
            timeline => self.run(&format!("TIMELINE_HISTORY {timeline}")).await?,
        };
        let forks = timelines::parse_forks(history.split_once('|').map_or("", |(_file, content)| content));
        Ok(SourceAnswer { system_identifier, wal: WalHistory { end, forks } })
    }

    async fn ensure_slot(&self) -> Result<(), InstanceError> {
        let slot = quote_identifier(&self.login.server.slot);
        let row = self.run(&format!("READ_REPLICATION_SLOT {slot}")).await?;
        let mut columns = row.trim().split('|').map(|column| !column.is_empty());
        match (columns.next(), columns.next()) {
            (Some(true), Some(true)) => return Ok(()),
            // The slot has lost its WAL to `max_slot_wal_keep_size`.
            (Some(true), _) => drop(self.run(&format!("DROP_REPLICATION_SLOT {slot}")).await?),
            _ => {}
        }
        self.run(&format!("CREATE_REPLICATION_SLOT {slot} PHYSICAL (RESERVE_WAL)")).await.map(drop)
    }

    async fn run(&self, command: &str) -> Result<String, InstanceError> {
        // A WAL sender under a member's name would count as that member's second one.
        let conninfo = format!("{} replication=true application_name=pgstead_check", self.conninfo);
        let args = ["-XAtw", "--dbname", &conninfo, "--command", command].map(str::to_string);
        let hosts = u32::try_from(self.login.server.address.hosts.len()).unwrap_or(1);
        let run = self.config.programs().command(Program::Psql, args).deadline(TIME_PER_HOST_MAX * hosts);
        match run.output().await {
            Ok(output) => Ok(output.stdout),
            Err(RunError::Failed { stderr, .. }) => Err(self.error(stderr.trim_start_matches("psql: error: "))),
            Err(RunError::TooSlow { .. }) => Err(self.error("it does not answer")),
            Err(error) => Err(error.into()),
        }
    }

    fn error(&self, why: &str) -> InstanceError {
        let why: String =
            why.split_whitespace().collect::<Vec<_>>().join(" ").chars().take(MESSAGE_CHARS_MAX).collect();
        InstanceError::Source { why: format!("cannot replicate from {}: {why}", self.login.server.address) }
    }
}

fn parse_identity(row: &str) -> Option<(String, Position)> {
    let mut columns = row.trim().split('|');
    let identifier: u64 = columns.next()?.parse().ok()?;
    let timeline = Timeline(columns.next()?.parse().ok()?);
    Some((identifier.to_string(), Position { timeline, lsn: columns.next()?.parse().ok()? }))
}
