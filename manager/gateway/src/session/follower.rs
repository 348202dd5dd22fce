//! The physical replication connection of a follower. The gateway checks its certificate, logs in at a member with a start-up packet of
//! its own, and copies the bytes. The protocol has no `SET`, so the follower cannot change its `application_name` afterwards.

use super::entrance::Entered;
use super::member_search::{RETRY_MAX, gone, until_not};
use super::published;
use crate::connections::client;
use crate::connections::member::{self, Greeted, Member, Rejection};
use crate::login::visitor::Visitor;
use crate::protocol::wire::Fatal;
use crate::routing_table::Cluster;
use crate::shared::{Shared, Stopping};
use crate::tls::client_ca::Presented;
use crate::tls::signer::Subject;
use pgstead_types::followers::{FOLLOWER_ROLE, calc_sender_name};
use pgstead_types::routes::Endpoint;
use pgstead_types::trust::cluster::TrustStage;
use pgstead_types::{ClusterId, Tick};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;

/// How long a follower waits for a member. That covers a usual failover. libpq then tries the next gateway.
const HOLD: Duration = Duration::from_secs(3);
/// The largest message of a WAL sender.
const BUFFER_BYTES: usize = 128 * 1024;

/// Returns when either side closes, or the routes no longer allow the stream.
pub async fn serve(shared: Arc<Shared>, entered: Box<Entered>) {
    let Entered { mut stream, visitor, cluster: id, .. } = *entered;
    if !visitor.startup.streams_wal {
        return match shared.cluster(id).ok_or_else(gone).and_then(|cluster| judge(&visitor, &cluster).map(|()| cluster))
        {
            Ok(cluster) => published::answer(&mut stream, &cluster).await,
            Err(why) => client::farewell(&mut stream, &why).await,
        };
    }
    let (source, mut greeted) = match connect(&shared, id, &visitor).await {
        Ok(connected) => connected,
        Err(why) => {
            tracing::debug!(cluster = %id, from = %visitor.address, %why, "refused a follower");
            return client::farewell(&mut stream, &why).await;
        }
    };
    let copy = async {
        stream.write_all(&greeted.answer).await?;
        stream.flush().await?;
        let (mut requests, mut to_follower) = tokio::io::split(&mut stream);
        let (wal, mut to_member) = tokio::io::split(&mut greeted.stream);
        let mut wal = tokio::io::BufReader::with_capacity(BUFFER_BYTES, wal);
        tokio::select! {
            ended = tokio::io::copy(&mut requests, &mut to_member) => ended,
            ended = tokio::io::copy(&mut wal, &mut to_follower) => ended,
        }
    };
    let may_stay = |now: &Cluster| now.route.access.followers.sources.contains(&source) && judge(&visitor, now).is_ok();
    let mut stopping = shared.stopping.subscribe();
    tokio::select! {
        _ = copy => {}
        () = until_not(&shared, id, may_stay) => {}
        _ = stopping.wait_for(|stopping| *stopping == Stopping::Now) => {}
    }
    // The member's shutdown may be waiting for this WAL sender.
    drop(greeted);
    client::close(&mut stream).await;
}

/// The rules for clients do not apply to followers. The doors and the lock-outs do.
fn judge(visitor: &Visitor, cluster: &Cluster) -> Result<(), Fatal> {
    visitor.judge_origin(cluster).map_err(|why| Fatal::new("28000", why))?;
    let listed = cluster.route.access.followers.certificates_pem.iter();
    let mut listed = listed.filter_map(|pem| CertificateDer::from_pem_slice(pem.as_bytes()).ok());
    if let Some(Presented::Chain(chain)) = visitor.handshake.as_ref().map(|handshake| &handshake.presented)
        && listed.any(|certificate| chain.first() == Some(&certificate))
    {
        return Ok(());
    }
    Err(Fatal::new("28000", format!("cluster {} has no follower with this client certificate", cluster.route.name))
        .hint("Set sslcert and sslkey to the files from `pgstead follower add`."))
}

async fn connect(shared: &Shared, id: ClusterId, visitor: &Visitor) -> Result<(Endpoint, Greeted), Fatal> {
    let (began, mut routes) = (Tick::now(), shared.watch_cluster(id));
    let mut why = "no member may send WAL to followers now".to_string();
    loop {
        let cluster = routes.borrow_and_update().clusters.get(&id).cloned().ok_or_else(gone)?;
        judge(visitor, &cluster)?;
        for source in &cluster.route.access.followers.sources {
            match greet(&cluster, source, visitor).await {
                Ok(greeted) => return Ok((source.clone(), greeted)),
                Err(error) => why = error,
            }
        }
        if Tick::now().since(began) >= HOLD {
            return Err(Fatal::new("57P03", format!("cluster {}: {why}; try again", cluster.route.name)));
        }
        let _ = tokio::time::timeout(RETRY_MAX / 5, routes.changed()).await;
    }
}

async fn greet(cluster: &Cluster, source: &Endpoint, visitor: &Visitor) -> Result<Greeted, String> {
    let keys = cluster.tls.as_ref().zip(cluster.signer_from(TrustStage::BothTrusted));
    let (tls, signer) = keys.ok_or("this gateway has no certificate for the members yet")?;
    let member = Member { endpoint: source.clone(), tls: tls.client.clone() };
    let member = member.showing(signer, Subject::Follower).map_err(|why| why.to_string())?;
    let name = calc_sender_name(&visitor.startup.application_name);
    let startup =
        visitor.startup.with_only(&[("user", FOLLOWER_ROLE), ("replication", "true"), ("application_name", &name)]);
    match member::greet(&member, &startup, Rejection::IsHold).await {
        Ok(greeted) if greeted.kind == b'R' => Ok(greeted),
        Ok(_) => Err(format!("the member on {} does not admit followers now; its log has the reason", source.host)),
        Err(why) => Err(why.to_string()),
    }
}
