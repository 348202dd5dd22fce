//! `pgstead placement explain`.

use crate::args::{ExplainArgs, PlacementArgs};
use crate::exit::Failure;
use crate::render;
use crate::screen::Screen;
use pgstead_api::PlacementParams;
use pgstead_api::client::Client;
use pgstead_types::spec::members_in_as_text;

pub async fn explain(args: &ExplainArgs, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
    let found = match &args.name {
        Some(cluster) => client.placement(cluster).await?,
        None => {
            let PlacementArgs { regions, home, zones_min, survive, storage_class, placement_weights } = &args.asked;
            let asked = PlacementParams {
                members: args.members,
                cpu: args.cpu,
                memory: args.memory,
                regions: (!regions.is_empty()).then(|| regions.join(",")),
                leader_regions: home.leader_regions().filter(|all| !all.is_empty()).map(|all| all.join(",")),
                members_in: home.members_in.as_ref().filter(|all| !all.is_empty()).map(members_in_as_text),
                zones_min: *zones_min,
                survive: *survive,
                storage_class: storage_class.clone(),
                placement_weights: *placement_weights,
            };
            client.placement_of_new(&asked).await?
        }
    };
    screen.show(&found, |found, width| render::placement(found, args.top, width))
}
