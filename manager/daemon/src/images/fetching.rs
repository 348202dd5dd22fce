//! One try to fetch an image from other nodes. No registry is ever asked, and each layer is checked against the digest in the record.

use super::disk::check_room;
use super::handle::{CancelOnDrop, Images};
use super::serving::{LayerRequest, PATH};
use crate::error_chain::chain;
use crate::network::peers::{PeerAddress, Peers};
use crate::tasks;
use anyhow::anyhow;
use bytes::{Buf, Bytes};
use futures::StreamExt;
use http::StatusCode;
use pgstead_images::{Digest, Layer, Progress, Store, choose_base};
use pgstead_types::NodeId;
use pgstead_types::images::Image;
use pgstead_types::record::{NodeRecord, Record};
use std::cmp::Reverse;
use std::io::{self, Read};
use std::time::Duration;
use tokio::sync::mpsc;

/// The nodes of the own region that are asked before the node that added the image.
const NEAR_SOURCES: usize = 3;
/// The further nodes that are asked in one try. A deployment of up to 16 nodes is asked completely.
const OTHER_SOURCES: usize = 12;
const HEAD_TIMEOUT: Duration = Duration::from_secs(10);
/// The sender first verifies the layer and computes the delta, after the deltas for up to three other nodes.
const FIRST_PIECE_TIMEOUT: Duration = Duration::from_secs(300);
const PIECE_TIMEOUT: Duration = Duration::from_secs(30);
const QUEUED_PIECES_MAX: usize = 16;

pub enum Fetched {
    Complete,
    /// A node has the next layer, but is sending to others.
    SourcesBusy,
}

/// A node's answer to the request for a layer.
enum Answer {
    Received,
    Lacks,
    Busy,
    BaseUnusable,
}

pub struct Fetch<'a> {
    pub images: &'a Images,
    pub peers: &'a Peers,
    pub record: &'a Record,
    /// In the order in which they are asked.
    pub sources: Vec<&'a NodeRecord>,
}

/// `None` if the record has a malformed digest, which no version of pgstead writes.
pub fn layers_of(image: &Image) -> Option<(Digest, Vec<Layer>)> {
    let layers =
        image.layers.iter().map(|layer| Some(Layer { diff_id: layer.diff_id.parse().ok()?, bytes: layer.size.0 }));
    Some((image.digest.parse().ok()?, layers.collect::<Option<_>>()?))
}

/// Whether this node can run the image and send all its layers.
pub fn is_complete(store: &Store, image: &Image) -> bool {
    layers_of(image).is_some_and(|(digest, layers)| {
        store.root(digest).is_some() && layers.iter().all(|layer| store.has_layer(layer.diff_id))
    })
}

/// The nodes that `me` asks, in order. A node does not know who has a layer, so each try takes another sample, drawn from `seed`.
///
/// `likely` are the node that added the image and the controller, which has it after a repeated `image add`.
pub fn rank_sources<'a>(
    nodes: impl Iterator<Item = &'a NodeRecord>,
    me: &NodeRecord,
    likely: &[NodeId],
    seed: u64,
) -> Vec<&'a NodeRecord> {
    let mut rest = Vec::from_iter(nodes.filter(|node| node.id != me.id));
    rest.sort_by_cached_key(|node| Digest::of(format!("{seed} {} {}", me.id, node.id).as_bytes()));
    let mut ranked = Vec::from_iter(rest.extract_if(.., |node| node.region == me.region).take(NEAR_SOURCES));
    for id in likely {
        ranked.extend(rest.extract_if(.., |node| node.id == *id));
    }
    rest.truncate(OTHER_SOURCES);
    ranked.append(&mut rest);
    ranked.sort_by_key(|node| node.region != me.region);
    ranked
}

impl Fetch<'_> {
    /// Complete layers stay after a failure, and when the future is dropped.
    pub async fn run(mut self, image: &Image) -> anyhow::Result<Fetched> {
        let (digest, layers) = layers_of(image).ok_or_else(|| anyhow!("the record has an invalid digest for it"))?;
        let (store, work) = (self.images.store().clone(), CancelOnDrop(Progress::new()));
        // A stored layer is compressed, usually to a third. This counts it at half its size.
        let missing = layers.iter().filter(|layer| !store.has_layer(layer.diff_id)).map(|layer| layer.bytes / 2);
        let unpacked = layers.iter().filter(|_| store.root(digest).is_none()).map(|layer| layer.bytes);
        check_room(&self.images.directory, missing.chain(unpacked).sum())?;

        let earlier = self.list_earlier_images(image);
        for (index, layer) in layers.iter().enumerate().filter(|(_, layer)| !store.has_layer(layer.diff_id)) {
            let base = choose_base(&layers, index, &earlier).filter(|base| store.has_layer(*base));
            if let Fetched::SourcesBusy = self.fetch_layer(*layer, base, &work.0).await? {
                return Ok(Fetched::SourcesBusy);
            }
        }
        let (store, progress) = (store.clone(), work.0.clone());
        let layers = Vec::from_iter(layers.iter().map(|layer| layer.diff_id));
        tasks::spawn_blocking(move || store.ensure_root(digest, &layers, &progress)).await??;
        Ok(Fetched::Complete)
    }

    /// The layers of this node's other images. The newest image of the same major version comes first.
    fn list_earlier_images(&self, wanted: &Image) -> Vec<Vec<Layer>> {
        let is_here = |image: &&Image| image.digest != wanted.digest && self.images.runtimes.has_image(&image.digest);
        let mut here = Vec::from_iter(self.record.images.values().filter(is_here));
        here.sort_by_key(|image| (image.major != wanted.major, Reverse(image.added_at)));
        here.into_iter().filter_map(layers_of).map(|(_, layers)| layers).collect()
    }

    async fn fetch_layer(
        &mut self,
        layer: Layer,
        mut base: Option<Digest>,
        progress: &Progress,
    ) -> anyhow::Result<Fetched> {
        let (mut failures, mut is_busy) = (Vec::new(), false);
        for (place, source) in self.sources.clone().into_iter().enumerate() {
            let mut answer = self.ask(source, layer, base, progress).await;
            if let Ok(Answer::BaseUnusable) = answer {
                base = None;
                answer = self.ask(source, layer, base, progress).await;
            }
            match answer {
                Ok(Answer::Received) => {
                    // It probably has the next layer too.
                    self.sources[..=place].rotate_right(1);
                    return Ok(Fetched::Complete);
                }
                Ok(Answer::Busy) => is_busy = true,
                Ok(Answer::Lacks | Answer::BaseUnusable) => {}
                Err(error) => failures.push(format!("{}: {error:#}", source.name)),
            }
        }
        // The same failure in each try gives the same text, whatever the order of the sources.
        match (is_busy, failures.into_iter().min()) {
            (true, _) => Ok(Fetched::SourcesBusy),
            (false, Some(failure)) => Err(anyhow!("no node has sent layer {} ({failure})", layer.diff_id)),
            (false, None) => {
                Err(anyhow!("no node that was asked has layer {}; repeat `pgstead image add`", layer.diff_id))
            }
        }
    }

    async fn ask(
        &self,
        source: &NodeRecord,
        layer: Layer,
        base: Option<Digest>,
        progress: &Progress,
    ) -> anyhow::Result<Answer> {
        let request = http::Request::post(PATH).header(http::header::CONTENT_TYPE, "application/json");
        let request = request.body(Bytes::from(serde_json::to_vec(&LayerRequest { layer: layer.diff_id, base })?))?;
        let answer = self.peers.open_stream(&PeerAddress::from(source), request, HEAD_TIMEOUT).await?;
        match answer.status() {
            StatusCode::OK => {}
            StatusCode::NOT_FOUND => return Ok(Answer::Lacks),
            StatusCode::TOO_MANY_REQUESTS => return Ok(Answer::Busy),
            status => return Err(anyhow!("it answered {status}")),
        }
        let (queue, pieces) = mpsc::channel(QUEUED_PIECES_MAX);
        let (store, progress, input) = (self.images.store().clone(), progress.clone(), Pieces(pieces, Bytes::new()));
        let stored = tasks::spawn_blocking(move || store.receive_layer(&layer, base, input, &progress));
        let (mut body, mut patience) = (answer.into_body().into_data_stream(), FIRST_PIECE_TIMEOUT);
        // After any failure of the stream, the store finds that the layer has ended early.
        while let Ok(Some(Ok(piece))) = tokio::time::timeout(patience, body.next()).await
            && queue.send(piece).await.is_ok()
        {
            patience = PIECE_TIMEOUT;
        }
        drop((queue, body));
        match stored.await? {
            Ok(received) => {
                self.images.count_received(received);
                Ok(Answer::Received)
            }
            Err(error) if error.should_retry_without_base() => {
                tracing::warn!(error = chain(&error), "fetching the whole layer instead of a delta");
                Ok(Answer::BaseUnusable)
            }
            Err(error) => Err(error.into()),
        }
    }
}

/// A body for a blocking thread, with the rest of its current piece.
struct Pieces(mpsc::Receiver<Bytes>, Bytes);

impl Read for Pieces {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        while self.1.is_empty() {
            let Some(piece) = self.0.blocking_recv() else { return Ok(0) };
            self.1 = piece;
        }
        (&mut self.1).reader().read(buffer)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    /// Even numbers are in one region, and odd numbers in the other.
    fn node(number: u128) -> NodeRecord {
        NodeRecord {
            id: NodeId::from_u128(number),
            name: format!("n{number}"),
            host: String::new(),
            port: 7480,
            region: format!("r{}", number % 2),
            zone: String::new(),
            labels: Default::default(),
            client_address: None,
            processor: Default::default(),
            postgres_majors: Vec::new(),
            pools: Vec::new(),
            joined_at: Default::default(),
            service: Default::default(),
        }
    }

    #[test]
    fn a_small_deployment_is_asked_completely_and_the_own_region_first() {
        let nodes = Vec::from_iter((0..16).map(node));
        let ranked = rank_sources(nodes.iter(), &nodes[0], &[nodes[5].id, nodes[5].id], 1);
        assert_eq!(BTreeSet::from_iter(ranked.iter().map(|node| node.id)).len(), 15);
        assert!(ranked.len() == 15 && ranked[..7].iter().all(|node| node.region == "r0"));
        assert_eq!(ranked[7].name, "n5");
    }

    #[test]
    fn a_large_deployment_spreads_its_requests_and_always_asks_the_node_that_added_the_image() {
        let nodes = Vec::from_iter((0..200).map(node));
        let rank = |seed| rank_sources(nodes.iter(), &nodes[0], &[nodes[5].id], seed);
        assert!((0..20).map(rank).all(|ranked| ranked.len() == 16 && ranked.contains(&&nodes[5])));
        assert!(BTreeSet::from_iter((0..20).map(|seed| rank(seed)[0].id)).len() > 10);
    }
}
