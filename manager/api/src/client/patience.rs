//! The client's calls for the patience with silent hosts.

use super::{Client, ClientError};
use crate::view::{PatienceBody, PatienceView};
use http::Method;

const PATH: &str = "/v1/patience";

impl Client {
    pub async fn patience(&self) -> Result<PatienceView, ClientError> {
        self.get(PATH).await
    }

    pub async fn set_patience(&self, body: &PatienceBody) -> Result<PatienceView, ClientError> {
        self.with_body(Method::PUT, PATH, body, None).await
    }
}
