//! The client's calls about the mesh.

use super::answer::parse;
use super::{Ask, COPY_TIMEOUT, Client, ClientError};
use crate::view::{EnableMesh, MeshView};
use http::Method;

impl Client {
    pub async fn mesh(&self) -> Result<MeshView, ClientError> {
        self.get("/v1/mesh").await
    }

    pub async fn enable_mesh(&self, asked: &EnableMesh) -> Result<MeshView, ClientError> {
        self.with_body(Method::PUT, "/v1/mesh", asked, None).await
    }

    /// The answer waits for each node's test of the way outside the mesh.
    pub async fn disable_mesh(&self, force: bool) -> Result<MeshView, ClientError> {
        let path = format!("/v1/mesh?force={force}");
        parse(self.answer(Ask { method: Method::DELETE, timeout: COPY_TIMEOUT, ..Ask::get(&path) }).await?)
    }
}
