//! The client's calls for the lock-out of a compromised node.

use super::answer::parse;
use super::{Ask, COPY_TIMEOUT, Client, ClientError};
use crate::percent::encode;
use crate::view::{ExposureView, LockOutCheckView};
use http::Method;

impl Client {
    pub async fn check_lock_out(&self, node: &str) -> Result<LockOutCheckView, ClientError> {
        self.get(&format!("/v1/nodes/{}/lock-out", encode(node))).await
    }
    /// The answer may have to wait for the election of another controller.
    pub async fn lock_out(&self, node: &str) -> Result<ExposureView, ClientError> {
        let path = format!("/v1/nodes/{}/lock-out", encode(node));
        parse(self.answer(Ask { method: Method::POST, timeout: COPY_TIMEOUT, ..Ask::get(&path) }).await?)
    }
    pub async fn exposure(&self) -> Result<ExposureView, ClientError> {
        self.get("/v1/exposure").await
    }
    pub async fn close_exposure(&self, entry: &str) -> Result<ExposureView, ClientError> {
        let path = format!("/v1/exposure/{}", encode(entry));
        parse(self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await?)
    }
}
