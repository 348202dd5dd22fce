//! Tests the undo of accidents. This file has the helpers that those tests share.

mod by_name;
mod drawn;
mod in_place;
mod later_work;
mod schemas;
mod twin;

use crate::support::Bed;
use anyhow::{Context, ensure};
use pgstead_api::view::{DataLossesView, TableRecoveryView};
use pgstead_cluster_tests::run_with;
use std::path::PathBuf;
use tokio_postgres::{Client, SimpleQueryMessage};

async fn column(session: &Client, sql: &str) -> anyhow::Result<Vec<String>> {
    let value = |message: SimpleQueryMessage| match message {
        SimpleQueryMessage::Row(row) => row.get(0).map(str::to_string),
        _ => None,
    };
    Ok(session.simple_query(sql).await.context(sql.to_string())?.into_iter().filter_map(value).collect())
}

async fn value(session: &Client, sql: &str) -> anyhow::Result<String> {
    column(session, sql).await?.pop().with_context(|| format!("no result of {sql}"))
}

/// Runs one of the leader's own programs as the superuser, in the session's database.
async fn run_beside(session: &Client, program: &str, args: &[&str], input: &str) -> anyhow::Result<String> {
    let bin = PathBuf::from(value(session, "select setting from pg_config where name = 'BINDIR'").await?);
    let login = "select format('--dbname=host=%s port=%s dbname=%s user=postgres', \
        current_setting('unix_socket_directories'), current_setting('port'), current_database())";
    let login = value(session, login).await?;
    run_with(&bin.join(program), &[args, &[login.as_str()]].concat(), &[], input).await?.output()
}

impl Bed {
    /// Runs `cluster recover app`. It must exit with 7 exactly if its report says that something differs.
    async fn recover(&self, options: &str) -> anyhow::Result<TableRecoveryView> {
        let line = format!("cluster recover app --output json {options}");
        let said = self.pgstead(&Vec::from_iter(line.split_whitespace())).await?;
        let view: TableRecoveryView =
            serde_json::from_str(&said.stdout).with_context(|| format!("{line}: {said:?}"))?;
        ensure!(said.code == Some(if view.differs && !view.dry_run { 7 } else { 0 }), "{line}: {said:?}");
        Ok(view)
    }

    async fn find_losses(&self, options: &str) -> anyhow::Result<DataLossesView> {
        Ok(serde_json::from_str(&self.run_command(&format!("backup find app --output json {options}")).await?)?)
    }

    /// Commits these statements as one transaction, and returns its id.
    async fn commit(&self, statements: &str) -> anyhow::Result<String> {
        self.sql("app", &format!("{statements}; select pg_current_xact_id()")).await
    }

    async fn expect_value(&self, query: &str, expected: &str) -> anyhow::Result<()> {
        let found = self.sql("app", query).await?;
        ensure!(found == expected, "{query}: expected {expected}, found {found}");
        Ok(())
    }
}
