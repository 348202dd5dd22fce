//! The client's calls for the clusters' ranges of ports.

use super::{Client, ClientError};
use crate::view::{PortRangeView, PortRangesView};
use http::Method;

const PATH: &str = "/v1/ports";

impl Client {
    pub async fn port_ranges(&self) -> Result<PortRangesView, ClientError> {
        self.get(PATH).await
    }
    pub async fn add_ports(&self, first: u16, last: u16) -> Result<PortRangesView, ClientError> {
        self.with_body(Method::POST, PATH, &PortRangeView { first, last }, None).await
    }
}
