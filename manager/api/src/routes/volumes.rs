//! `/v1/volumes`: the members' file systems, and those that no member has.

use super::Look;
use crate::app::App;
use crate::caller::Caller;
use crate::extract::{Asked, Params};
use crate::page::{Page, PageParams, cut};
use crate::problem::{Code, Problem};
use crate::routing::route;
use crate::view::VolumeView;
use axum::Json;
use axum::extract::State;
use http::StatusCode;
use pgstead_types::VolumeId;
use pgstead_types::record::{ClusterRecord, MemberRecord};
use std::collections::BTreeMap;

/// All volumes, including those that belong to no member.
#[route(get, path = "/v1/volumes", tag = "volumes", operation_id = "listVolumes", params(PageParams), responses(
    (status = 200, body = Page<VolumeView>),
))]
async fn list(
    State(app): State<App>,
    caller: Caller,
    Params(page): Params<PageParams>,
) -> Result<Json<Page<VolumeView>>, Problem> {
    let look = Look::take(&*app).await;
    let mut all = all(&look);
    all.retain(|_, volume| match volume {
        Volume::OfMember(cluster, _) => caller.sees(cluster.id),
        Volume::Orphan(view) => view.cluster.as_ref().map_or(caller.sees_all(), |cluster| caller.sees(cluster.id)),
    });
    cut(&page, all.iter().map(|(id, volume)| (*id, volume)), |volume| volume.view(&look)).map(Json)
}

/// Members' volumes are many, so only those of the page get a view.
enum Volume<'a> {
    OfMember(&'a ClusterRecord, &'a MemberRecord),
    Orphan(Box<VolumeView>),
}

impl Volume<'_> {
    fn view(&self, look: &Look) -> VolumeView {
        match self {
            Self::OfMember(cluster, member) => VolumeView::new(&look.world(), cluster, member),
            Self::Orphan(view) => VolumeView::clone(view),
        }
    }
}

fn all(look: &Look) -> BTreeMap<VolumeId, Volume<'_>> {
    let world = look.world();
    let storage = look.observed.iter().flat_map(|observed| &observed.storage);
    let orphans = storage.flat_map(|(node, seen)| seen.orphans.iter().map(|orphan| (*node, orphan)));
    let mut all: BTreeMap<_, _> = orphans
        .map(|(node, orphan)| (orphan.id, Volume::Orphan(Box::new(VolumeView::of_orphan(&world, node, orphan)))))
        .collect();
    // A member's wins: the node's look was before the record gave it to that member.
    for cluster in look.record.clusters.values() {
        all.extend(cluster.members.values().map(|member| (member.volume, Volume::OfMember(cluster, member))));
    }
    all
}

/// Removes a volume that belongs to no member, with all its data. A member's volume is refused.
#[route(delete, path = "/v1/volumes/{volume}", tag = "volumes", operation_id = "removeVolume",
    params(("volume" = String, Path, description = "Id")), responses(
    (status = 204, description = "Removed; its data is deleted in the background"),
))]
async fn remove(State(app): State<App>, Asked(asked): Asked) -> Result<StatusCode, Problem> {
    let look = Look::take(&*app).await;
    let found = asked.parse().ok().and_then(|id: VolumeId| all(&look).remove(&id)).map(|volume| volume.view(&look));
    let volume = found.ok_or_else(|| look.not_reported("volume", &asked))?;
    if volume.path.is_none() {
        let member = volume.member.map_or_else(String::new, |member| member.name);
        let text =
            format!("volume {asked} belongs to {member}; it goes with its member and cannot be removed separately");
        return Err(Problem::new(Code::Conflict, text));
    }
    app.remove_volume(volume.node.id, volume.id).await?;
    Ok(StatusCode::NO_CONTENT)
}
