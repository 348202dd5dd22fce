//! Sends an upgrade's delta from the head to a standby, in parts. The standby checks it against the hash in the record before it uses it.

use super::execute::Executor;
use crate::member_state::instances::Instances;
use crate::network::calls::{Call, Raw};
use crate::network::peers::{Lane, PeerAddress};
use crate::tasks::spawn_blocking;
use anyhow::{Context, ensure};
use pgstead_types::{Bytes, ClusterId, MemberId};
use serde::{Deserialize, Serialize};
use std::io::{self, Read, Seek, SeekFrom, Write};
use std::time::Duration;

/// The round trips are for TCP's slow start and HTTP/2's window.
pub const FETCH: Call<DeltaRequest, Raw> =
    Call::new("/internal/delta", Duration::from_secs(30)).on(Lane::Wal).plus_round_trips(60);
/// The delta of a few thousand tables fits into one part.
const PART_BYTES: u64 = 16 << 20;

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct DeltaRequest {
    pub cluster: ClusterId,
    pub head: MemberId,
    pub standby: MemberId,
    pub offset_bytes: u64,
}

pub async fn read_part(instances: &Instances, request: DeltaRequest) -> io::Result<Vec<u8>> {
    let path = instances.get(request.head).map_err(io::Error::other)?.config().delta_path();
    let read = move || {
        let (mut file, mut part) = (pgstead_nofollow::open(path)?, Vec::new());
        file.seek(SeekFrom::Start(request.offset_bytes))?;
        file.take(PART_BYTES).read_to_end(&mut part)?;
        Ok(part)
    };
    spawn_blocking(read).await?
}

impl Executor<'_> {
    pub(super) async fn fetch_delta(&self, head: MemberId, size: Bytes) -> anyhow::Result<()> {
        let record = self.context.consensus.record();
        let node = self.cluster.members.get(&head).and_then(|member| record.nodes.get(&member.node));
        let from = PeerAddress::from(node.context("the head has left the cluster")?);
        let path = self.instance.config().delta_path();
        if pgstead_nofollow::exists(&path) {
            pgstead_nofollow::remove_file(&path)?;
        }
        let mut file = pgstead_nofollow::create_new(&path)?;
        let mut request = DeltaRequest { cluster: self.cluster.id, head, standby: self.member, offset_bytes: 0 };
        while request.offset_bytes < size.0 {
            let Raw(part) =
                self.context.peers.ask(&from, FETCH, &request).await.context("the head's node sends no part")?;
            ensure!(!part.is_empty(), "the head's file ends at byte {}, expected {}", request.offset_bytes, size.0);
            request.offset_bytes += part.len() as u64;
            file = spawn_blocking(move || file.write_all(&part).map(|()| file)).await??;
            self.reports.progress(self.member, (request.offset_bytes.min(size.0) * 100 / size.0) as u8);
        }
        // This member may have to send the file to the repositories, if it leads later.
        Ok(spawn_blocking(move || file.sync_all()).await??)
    }
}
