//! Asks the leader for its roles, for answers that must also come without a leader.

use crate::app::App;
use pgstead_types::ClusterId;
use pgstead_types::objects::{ObjectsAnswer, ObjectsAsked, RoleSeen};
use std::time::Duration;

/// A healthy leader answers in milliseconds.
const PATIENCE: Duration = Duration::from_secs(3);

/// `None` if the leader does not answer in time.
pub(super) async fn listed_roles(app: &App, cluster: ClusterId) -> Option<Vec<RoleSeen>> {
    match tokio::time::timeout(PATIENCE, app.objects(cluster, ObjectsAsked::ListRoles)).await {
        Ok(Ok(ObjectsAnswer::Roles(all))) => Some(all),
        _ => None,
    }
}
