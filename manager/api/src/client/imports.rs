//! The client's calls for imports and promotions.

use super::answer::parse;
use super::{Ask, Client, ClientError};
use crate::imports::{AdoptionBody, GivenBackView, ImportBody, ImportView, PromoteBody};
use crate::percent::encode;
use crate::view::AcceptedView;
use http::Method;

impl Client {
    pub async fn check_import(&self, body: &ImportBody) -> Result<ImportView, ClientError> {
        self.post_slow("/v1/check-import", body).await
    }
    pub async fn import_cluster(&self, body: &ImportBody) -> Result<ImportView, ClientError> {
        self.post_slow("/v1/imports", body).await
    }
    pub async fn check_adoption(&self, body: &AdoptionBody) -> Result<ImportView, ClientError> {
        self.post_slow("/v1/check-adoption", body).await
    }
    pub async fn adopt(&self, body: &AdoptionBody) -> Result<(), ClientError> {
        let body = Some(serde_json::to_vec(body).expect("request bodies are plain structs").into());
        self.answer(Ask { method: Method::POST, body, timeout: super::COPY_TIMEOUT, ..Ask::get("/v1/adoptions") })
            .await
            .map(drop)
    }
    pub async fn give_back(&self, cluster: &str) -> Result<GivenBackView, ClientError> {
        let path = format!("/v1/clusters/{}/give-back", encode(cluster));
        parse(self.answer(Ask { method: Method::POST, timeout: super::COPY_TIMEOUT, ..Ask::get(&path) }).await?)
    }
    pub async fn finish_import(&self, name: &str) -> Result<(), ClientError> {
        let path = format!("/v1/imports/{}", encode(name));
        self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await.map(drop)
    }
    pub async fn promote_cluster(&self, cluster: &str, body: PromoteBody) -> Result<AcceptedView, ClientError> {
        self.post_slow(&format!("/v1/clusters/{}/promotion", encode(cluster)), &body).await
    }
    pub async fn cancel_promotion(&self, cluster: &str) -> Result<AcceptedView, ClientError> {
        let path = format!("/v1/clusters/{}/promotion", encode(cluster));
        parse(self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await?)
    }
}
