//! The client's calls about major upgrades.

use super::answer::parse;
use super::{Ask, Client, ClientError};
use crate::percent::encode;
use crate::routes::undo::UndoCheckView;
use crate::routes::upgrades::UpgradeBody;
use crate::view::{AcceptedView, UpgradeView};

fn path(cluster: &str) -> String {
    format!("/v1/clusters/{}/upgrade", encode(cluster))
}

impl Client {
    pub async fn upgrade(&self, cluster: &str, body: &UpgradeBody) -> Result<AcceptedView, ClientError> {
        self.post(&path(cluster), body, None).await
    }

    pub async fn check_upgrade_undo(&self, cluster: &str) -> Result<UndoCheckView, ClientError> {
        self.get(&format!("{}/undo/check", path(cluster))).await
    }

    pub async fn last_upgrade(&self, cluster: &str) -> Result<UpgradeView, ClientError> {
        self.get(&path(cluster)).await
    }

    pub async fn cancel_upgrade(&self, cluster: &str) -> Result<AcceptedView, ClientError> {
        parse(self.answer(Ask { method: http::Method::DELETE, ..Ask::get(&path(cluster)) }).await?)
    }
}
