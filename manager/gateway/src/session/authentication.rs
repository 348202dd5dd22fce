//! Decides whether the gateway takes part in a login, and bounds that part in time.

use crate::connections::client_stream::ClientStream;
use crate::connections::member::{Greeted, Member};
use crate::login::exchange::{Aborted, Exchange, Rebinding, Side};
use crate::login::visitor::Visitor;
use crate::protocol::wire::Fatal;
use crate::routing_table::Cluster;
use crate::shared::Shared;
use crate::tls::end_point::calc_end_point;
use std::time::Duration;

/// Postgres' default for `authentication_timeout`.
const LOGIN_DEADLINE: Duration = Duration::from_secs(60);

/// Returns when the rest of the login can pass through the relay unchanged.
pub async fn mediate(
    shared: &Shared,
    cluster: &Cluster,
    visitor: &Visitor,
    client: Side<'_, ClientStream>,
    member: &Member,
    greeted: &mut Greeted,
) -> Result<(), Aborted> {
    let rebinding = rebinding(shared, cluster, visitor, member, greeted);
    let member = Side { stream: &mut greeted.stream, unread: &mut greeted.answer };
    let mut exchange = Exchange { client, member };
    let work = async {
        match (&visitor.handshake, &rebinding) {
            (None, _) => exchange.adapt_to_plain_text().await,
            (Some(_), Some(rebinding)) => exchange.rebind(rebinding).await,
            (Some(_), None) => Ok(()),
        }
    };
    tokio::time::timeout(LOGIN_DEADLINE, work).await.unwrap_or_else(|_| {
        let text = format!("the login did not finish within {} s", LOGIN_DEADLINE.as_secs());
        Err(Aborted::Refused(Fatal::new("08P01", text)))
    })
}

/// Returns `None` if the client saw the member's certificate, or if the gateway cannot rebind.
fn rebinding<'a>(
    shared: &'a Shared,
    cluster: &'a Cluster,
    visitor: &'a Visitor,
    member: &'a Member,
    greeted: &Greeted,
) -> Option<Rebinding<'a>> {
    let shown = &visitor.handshake.as_ref()?.shown;
    let of_member = greeted.stream.get_ref().1.peer_certificates()?.first()?;
    if *of_member == shown.certificate {
        return None;
    }
    Some(Rebinding {
        lookup: visitor.lookup(&shared.verifiers, cluster, member)?,
        client_end_point: shown.end_point.as_deref()?,
        member_end_point: calc_end_point(of_member)?,
        hold: shared.options.hold,
    })
}
