//! The client's calls for links, logical imports and verifications.

use super::{Ask, Client, ClientError};
use crate::links::{
    CreateLink, LinkSourceBody, LinkView, LogicalImportBody, LogicalImportView, PromoteLink, VerificationView,
};
use crate::percent::encode;
use http::Method;
use serde_json::json;

fn path(link: &str, rest: &str) -> String {
    format!("/v1/links/{}{rest}", encode(link))
}

impl Client {
    pub async fn links(&self) -> Result<Vec<LinkView>, ClientError> {
        self.all("/v1/links").await
    }
    pub async fn link(&self, link: &str) -> Result<LinkView, ClientError> {
        self.get(&path(link, "")).await
    }
    pub async fn create_link(&self, asked: &CreateLink) -> Result<LinkView, ClientError> {
        self.post("/v1/links", asked, None).await
    }
    pub async fn remove_link(&self, link: &str, force: bool) -> Result<(), ClientError> {
        let path = path(link, &format!("?force={force}"));
        self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await.map(drop)
    }
    pub async fn check_logical_import(&self, asked: &LogicalImportBody) -> Result<LogicalImportView, ClientError> {
        self.post_slow("/v1/logical-imports/check", asked).await
    }
    pub async fn import_logically(&self, asked: &LogicalImportBody) -> Result<LogicalImportView, ClientError> {
        self.post_slow("/v1/logical-imports", asked).await
    }
    pub async fn change_link_source(&self, link: &str, asked: &LinkSourceBody) -> Result<LinkView, ClientError> {
        self.post(&path(link, "/source"), asked, None).await
    }
    pub async fn promote_link(&self, link: &str, asked: PromoteLink) -> Result<LinkView, ClientError> {
        self.post(&path(link, "/promote"), &asked, None).await
    }
    pub async fn hand_back_link(&self, link: &str) -> Result<LinkView, ClientError> {
        self.post(&path(link, "/hand-back"), &json!({}), None).await
    }
    pub async fn cancel_cutover(&self, link: &str) -> Result<LinkView, ClientError> {
        self.post(&path(link, "/cancel"), &json!({}), None).await
    }
    /// `resource` is `links` or `clusters`.
    pub async fn begin_verification(&self, resource: &str, name: &str) -> Result<VerificationView, ClientError> {
        self.post(&format!("/v1/{resource}/{}/verification", encode(name)), &json!({}), None).await
    }
    pub async fn verification(&self, resource: &str, name: &str) -> Result<VerificationView, ClientError> {
        self.get(&format!("/v1/{resource}/{}/verification", encode(name))).await
    }
}
