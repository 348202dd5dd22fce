//! Proves that a subscriber has every earlier commit, by sending a row through the link. A slot's position proves less: it also advances
//! for a subscriber that is not the one in question.

use super::error::{Result, obstacle};
use super::session::Session;
use crate::remote::quote_literal;
use std::time::Duration;

pub async fn await_marker(publisher: &Session, subscriber: &Session, time: Duration) -> Result<()> {
    await_marker_among(publisher, subscriber, "true", time).await
}

/// Proves it for one table, in a time that does not grow with the number of tables.
pub async fn await_marker_of(table: &str, publisher: &Session, subscriber: &Session, time: Duration) -> Result<()> {
    let tables = format!("srrelid IN ('{}.markers'::regclass, to_regclass({}))", publisher.link, quote_literal(table));
    await_marker_among(publisher, subscriber, &tables, time).await
}

/// `tables` is a condition on the rows of `pg_subscription_rel`.
async fn await_marker_among(publisher: &Session, subscriber: &Session, tables: &str, time: Duration) -> Result<()> {
    let (link, doing) = (&publisher.link, "send a marker");
    let send = format!("INSERT INTO {link}.markers VALUES (clock_timestamp() || ' ' || random()) RETURNING marker");
    let [marker] = publisher.row(doing, &send).await?;
    let this = format!("{link}.markers WHERE marker = {}", quote_literal(&marker));
    // A table in its first copy has its own worker, and the marker would overtake it.
    let missing = format!(
        "SELECT 1 WHERE NOT EXISTS (SELECT FROM {this}) OR EXISTS (SELECT FROM pg_subscription_rel JOIN pg_stat_subscription
           ON subid = srsubid WHERE subname ~ '^{link}_' AND srsubstate <> 'r' AND {tables})"
    );
    let has_arrived = subscriber.await_no_rows("wait for the marker", &missing, time).await?;
    publisher.run(doing, &format!("SET LOCAL synchronous_commit = off; DELETE FROM {this}")).await?;
    let late =
        || obstacle(format!("the subscriber has not caught up within {} s; see `pgstead link list`", time.as_secs()));
    has_arrived.then_some(()).ok_or_else(late)
}
