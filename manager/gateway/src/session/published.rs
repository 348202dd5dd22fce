//! Tells a follower whether its source is sealed. The gateway answers from its routes, so no member has to run.

use crate::connections::client;
use crate::connections::client_stream::ClientStream;
use crate::login::side::{Aborted, Side};
use crate::protocol::messages::{AUTHENTICATION_OK, READY_IDLE};
use crate::protocol::wire::{Fatal, encode_message};
use crate::routing_table::Cluster;
use pgstead_types::handover::SHOW_PUBLISHED;
use std::time::Duration;

/// The session shows the routes of its start, so it must be short.
const SESSION_TIME_MAX: Duration = Duration::from_secs(10);
/// A RowDescription of one column with the type `text`.
const COLUMN: &[u8] = b"\0\x01source\0\0\0\0\0\0\0\0\0\0\x19\xff\xff\xff\xff\xff\xff\0\0";

pub async fn answer(stream: &mut ClientStream, cluster: &Cluster) {
    let value = serde_json::to_vec(&cluster.route.access.followers.published).expect("routes are plain structs");
    match tokio::time::timeout(SESSION_TIME_MAX, converse(stream, &value)).await {
        Ok(Err(Aborted::Refused(why))) => client::farewell(stream, &why).await,
        _ => client::close(stream).await,
    }
}

async fn converse(stream: &mut ClientStream, value: &[u8]) -> Result<(), Aborted> {
    let length = u32::try_from(value.len()).expect("the value has a few hundred bytes").to_be_bytes();
    let row = [encode_message(b'T', &[COLUMN]), encode_message(b'D', &[&[0, 1], &length, value])].concat();
    let mut follower = Side { stream, unread: &mut Vec::new() };
    follower.send(&[AUTHENTICATION_OK, READY_IDLE].concat()).await?;
    while let (b'Q', text) = follower.next().await? {
        let (rows, tag): (&[u8], &[u8]) = match () {
            () if text.starts_with(SHOW_PUBLISHED.as_bytes()) => (&row, b"SHOW\0"),
            // Clients prepare their sessions, and no setting matters here.
            () if text.starts_with(b"SET ") => (&[], b"SET\0"),
            () => {
                let why = format!("a follower may only use physical replication, or run {SHOW_PUBLISHED}");
                return Err(Aborted::Refused(Fatal::new("42501", why)));
            }
        };
        follower.send(&[rows, &encode_message(b'C', &[tag]), READY_IDLE].concat()).await?;
    }
    Ok(())
}
