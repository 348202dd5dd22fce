//! The entry by which the fake records a change of a spec. New members go to the nodes with the next numbers.

use super::sample::node;
use pgstead_types::record::{ClusterChange, ClusterRecord, MemberRecord};
use pgstead_types::settings::RestartWhen;
use pgstead_types::spec::ClusterSpec;
use pgstead_types::{MemberId, OperationId, Secret, VolumeId};

pub const CONSUMER_PASSWORD: &str = "consumers-word";

pub(super) fn entry(
    operation: OperationId,
    held: &ClusterRecord,
    spec: ClusterSpec,
    restart: Option<RestartWhen>,
) -> ClusterChange {
    let added = (held.members.len() as u128 + 1..=u128::from(spec.members)).map(|n| MemberRecord {
        id: MemberId::from_u128(500 + n),
        name: format!("{}-{n}", spec.name),
        node: node(n),
        volume: VolumeId::from_u128(500 + n),
        incarnation: 1,
        restarts: 0,
        standing: Default::default(),
    });
    let added = (spec.members != held.spec.members).then(|| added.collect());
    let (spec, consumer_password) = (Box::new(spec), Some(Secret::new(CONSUMER_PASSWORD)));
    match added {
        _ if spec.changes_settings_of(&held.spec) => {
            let passwords = Default::default();
            ClusterChange::ChangeSettings { operation, spec, added, consumer_password, restart, passwords }
        }
        None => ClusterChange::UpdateSpec { operation, spec, consumer_password },
        Some(added) => ClusterChange::ChangeMembers { operation, spec, added, consumer_password },
    }
}
