//! The controller's memory of its links and verifications. A new controller begins with none.

use pgstead_api::links::VerificationView;
use pgstead_core::LinkStatus;
use pgstead_types::LinkId;
use std::collections::BTreeMap;
use tokio::sync::watch;
use uuid::Uuid;

#[derive(Clone, Default)]
pub struct Links {
    pub status: watch::Sender<BTreeMap<LinkId, LinkStatus>>,
    /// The last verification of each link and standby cluster, by its id.
    pub verifications: watch::Sender<BTreeMap<Uuid, VerificationView>>,
}

impl Links {
    pub fn status_of(&self, link: LinkId) -> LinkStatus {
        self.status.borrow().get(&link).cloned().unwrap_or_default()
    }
}
