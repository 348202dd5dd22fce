//! `pgstead cluster recover`.

use super::dialog::finish;
use crate::args::RecoverArgs;
use crate::exit::{Exit, Failure};
use crate::screen::Screen;
use crate::{render, wait};
use pgstead_api::RecoverBody;
use pgstead_api::backups::RestoreBody;
use pgstead_api::client::Client;
use pgstead_types::text::shell_word;
use pgstead_types::{Bytes, Tick};

/// A cautious rate for the estimate of a dry run. It covers fetching the tables, loading them, and building their indexes.
const LOAD_BYTES_PER_S: u64 = 20 << 20;

pub async fn run(args: &RecoverArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let RecoverArgs { name, table, schema, database, before_drop, new_name, into_schema, repository, dry_run, .. } =
        args.clone();
    if args.cancel {
        let cancelled = client.cancel_table_recovery(&name).await?;
        return screen.show(&cancelled, |_, _| format!("the recovery is cancelled; {name} is unchanged"));
    }
    let target = args.target.body();
    if args.undo.is_none()
        && table.is_empty()
        && schema.is_none()
        && database.is_none()
        && matches!(target.target(), Ok(None))
    {
        return screen.show(&client.table_recovery(&name).await?, render::table_recovery);
    }
    let RestoreBody { before, at, position, transaction, before_transaction, named, backup, .. } = target;
    let body = RecoverBody {
        undo: args.undo,
        again: args.again,
        tables: table,
        schema,
        database,
        new_name,
        into_schema,
        repository,
        before_drop,
        before,
        at,
        position,
        transaction,
        before_transaction,
        named,
        backup,
        dry_run,
    };
    let began = Tick::now();
    let begun = client.recover_tables(&name, &body).await?;
    begun.warnings.iter().try_for_each(|warning| screen.warn(warning))?;
    let accepted = begun.accepted.as_ref().ok_or_else(|| Failure::failed("the server has begun no recovery"))?;
    if args.wait.no_wait {
        return finish(client, accepted, args.wait, screen, "").await;
    }
    let ended = wait::for_end(client, accepted.operation, args.wait.timeout, screen).await;
    // Somebody may have begun the next recovery already. The operation has its result all the same.
    let view = client.table_recovery(&accepted.cluster.to_string()).await.ok();
    let Some(view) = view.filter(|view| view.operation.as_ref().is_some_and(|it| it.id == accepted.operation)) else {
        return screen.show(&ended?, render::operation);
    };
    if view.obstacles.is_empty() {
        ended?;
    }
    if dry_run || view.obstacles.is_empty() {
        screen.show(&view, render::table_recovery)?;
    }
    if !view.obstacles.is_empty() {
        return Err(Failure::new(Exit::Refused, view.obstacles.join("\n")));
    }
    if let Some(xid) = view.transaction {
        screen.note(&format!("To take this back, run: pgstead cluster recover {} --undo {xid}", shell_word(&name)))?;
    }
    if view.differs && !dry_run {
        return Err(Failure::new(
            Exit::Drift,
            "the recovery is committed, but not everything is back; the report lists what differs",
        ));
    }
    if dry_run && view.undo {
        screen.note("Nothing was changed. A dry run does not try the rows against constraints, so the undo may find more conflicts.")?;
    } else if dry_run {
        let seconds = Tick::now().since(began).as_secs() + 1 + view.size_bytes / LOAD_BYTES_PER_S;
        let room = Bytes(begun.plan.size_bytes + 2 * begun.plan.wal_bytes);
        screen.note(&format!(
            "Nothing was changed. The recovery takes about {seconds} s at {}/s. Each member needs {} for the load and its WAL, \
             and the temporary copy up to {room} on {}.",
            Bytes(LOAD_BYTES_PER_S),
            Bytes(2 * view.size_bytes),
            begun.nodes.join(", ")
        ))?;
    }
    Ok(())
}
