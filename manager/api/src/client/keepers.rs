//! The client's calls for the nodes that keep the full record.

use super::{Client, ClientError};
use crate::routes::keepers::KeepersBody;
use crate::view::KeepersView;
use http::Method;

const PATH: &str = "/v1/keepers";

impl Client {
    pub async fn keepers(&self) -> Result<KeepersView, ClientError> {
        self.get(PATH).await
    }
    pub async fn limit_keepers(&self, max: u8) -> Result<KeepersView, ClientError> {
        self.with_body(Method::PUT, PATH, &KeepersBody { max }, None).await
    }
}
