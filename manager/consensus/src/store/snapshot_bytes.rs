//! The bytes of a snapshot: JSON, which is compressed if the record is large.

use super::envelope::{LogPosition, RECORD, SNAPSHOT_NEWEST, SnapshotEnvelope, StoredMembership, StoredSnapshot};
use pgstead_types::record::{FLEET, Record};
use serde::Deserialize;
use std::io::{self, BufWriter, Read};
use std::sync::Arc;

/// With fewer clusters and nodes together, a snapshot has about a megabyte.
const LARGE_FROM: usize = 100;
const ZSTD_MAGIC: [u8; 4] = [0x28, 0xb5, 0x2f, 0xfd];
const JSON_BYTES_MAX: u64 = 2 << 30;

/// Whether the snapshot is compressed, and is sent in chunks. Older builds read neither.
pub(crate) fn is_large(record: &Record) -> bool {
    record.has_format(FLEET) && record.clusters.len() + record.nodes.len() >= LARGE_FROM
}

pub(crate) fn encode(snapshot: &StoredSnapshot) -> io::Result<Vec<u8>> {
    if !matches!(&snapshot.envelope, SnapshotEnvelope::Known(record) if is_large(record)) {
        return Ok(serde_json::to_vec(snapshot)?);
    }
    let mut encoder = zstd::Encoder::new(Vec::new(), 1)?;
    encoder.include_checksum(true)?;
    let mut buffered = BufWriter::new(encoder);
    serde_json::to_writer(&mut buffered, snapshot)?;
    buffered.into_inner().map_err(io::IntoInnerError::into_error)?.finish()
}

/// Reads a compressed snapshot in two passes. `StoredSnapshot`'s own deserializer would need ten times the record's size in memory.
pub(crate) fn decode(bytes: &[u8]) -> io::Result<StoredSnapshot> {
    #[derive(Deserialize)]
    struct Head {
        last: Option<LogPosition>,
        membership: StoredMembership,
        membership_at: Option<LogPosition>,
        version: u32,
        kind: String,
    }
    #[derive(Deserialize)]
    struct Body {
        body: Record,
    }
    if !bytes.starts_with(&ZSTD_MAGIC) {
        return Ok(serde_json::from_slice(bytes)?);
    }
    let mut json = Vec::new();
    zstd::Decoder::new(bytes)?.take(JSON_BYTES_MAX).read_to_end(&mut json)?;
    let Head { last, membership, membership_at, version, kind } = serde_json::from_slice(&json)?;
    let envelope = match version <= SNAPSHOT_NEWEST && kind == RECORD {
        true => SnapshotEnvelope::Known(Arc::new(serde_json::from_slice::<Body>(&json)?.body)),
        false => SnapshotEnvelope::Unknown { version, kind, body: serde_json::Value::Null },
    };
    Ok(StoredSnapshot { last, membership, membership_at, envelope })
}
