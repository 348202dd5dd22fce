//! The client's call about the lines between hosts.

use super::{Client, ClientError};
use crate::view::NetworkView;

impl Client {
    pub async fn network(&self) -> Result<NetworkView, ClientError> {
        self.get("/v1/network").await
    }
}
