//! Names the snapshots that are deleted when members leave, before the change is requested.

use super::dialog::type_the_name;
use crate::exit::Failure;
use crate::plain::shown;
use crate::render;
use crate::screen::Screen;
use pgstead_api::client::Client;
use pgstead_api::view::{ClusterView, MemberView, SnapshotView};
use pgstead_types::MemberId;
use pgstead_types::spec::ClusterSpec;

/// Members that are about to leave, or may be chosen to.
pub(super) struct Leaving<'a> {
    pub members: Vec<MemberId>,
    /// The name that confirms the change.
    pub name: &'a str,
    /// `--yes` was given.
    pub is_confirmed: bool,
}

impl<'a> Leaving<'a> {
    /// The controller chooses the members that leave. It never chooses the leader.
    pub(super) fn standbys_of(cluster: &'a ClusterView, is_confirmed: bool) -> Self {
        let leader = cluster.leader.as_ref().map(|leader| leader.id);
        let members = cluster.members.iter().map(|member| member.id).filter(|id| Some(*id) != leader).collect();
        Self { members, name: &cluster.name, is_confirmed }
    }

    /// The members in regions that have more than `wanted.members_in` allows. The leader may be among them.
    pub(super) async fn misplaced_by(
        wanted: &ClusterSpec,
        cluster: &'a ClusterView,
        is_confirmed: bool,
        client: &Client,
    ) -> Result<Self, Failure> {
        let nodes = client.nodes().await?;
        let region = |member: &MemberView| {
            nodes.iter().find(|node| node.id == member.node.id).map_or("", |node| node.region.as_str())
        };
        let is_crowded = |member: &&MemberView| {
            let there =
                cluster.members.iter().filter(|other| other.duty.is_full() && region(other) == region(member)).count();
            wanted.members_allowed_in(region(member)).is_some_and(|allowed| there > allowed)
        };
        let members = cluster.members.iter().filter(is_crowded).map(|member| member.id).collect();
        Ok(Self { members, name: &cluster.name, is_confirmed })
    }

    /// Asks only on a terminal. A script gets the warning and continues.
    pub(super) async fn confirm(&self, client: &Client, screen: &mut Screen<'_>) -> Result<(), Failure> {
        let mut snapshots: Vec<SnapshotView> = client.snapshots().await?;
        snapshots.retain(|snapshot| self.members.contains(&snapshot.member.id));
        if snapshots.is_empty() {
            return Ok(());
        }
        let text = format!(
            "Snapshots do not move. Each of these is deleted when its member leaves or is rebuilt:\n{}\nTo keep the data of one, \
             fork it first: pgstead cluster fork CLUSTER NAME --snapshot SNAPSHOT",
            shown(render::snapshots(&snapshots, screen.width).trim_end())
        );
        match screen.asks && !self.is_confirmed {
            true => type_the_name(self.name, &text, "deleting the snapshots of", screen),
            false => Ok(writeln!(screen.err, "{text}")?),
        }
    }
}
