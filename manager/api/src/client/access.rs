//! The client's calls for access tokens and join tokens.

use super::answer::parse;
use super::{Ask, Client, ClientError};
use crate::access::{NewAccessToken, RotateAccessToken};
use crate::percent::encode;
use crate::view::{AccessTokenView, IssuedTokenView, JoinTokenView, RevokedView};
use http::Method;
use pgstead_types::TokenId;

impl Client {
    pub async fn whoami(&self) -> Result<AccessTokenView, ClientError> {
        self.get("/v1/whoami").await
    }
    pub async fn access_tokens(&self) -> Result<Vec<AccessTokenView>, ClientError> {
        self.all("/v1/access-tokens").await
    }
    pub async fn create_access_token(&self, asked: &NewAccessToken) -> Result<IssuedTokenView, ClientError> {
        self.post("/v1/access-tokens", asked, None).await
    }
    pub async fn rotate_access_token(&self, token: &str, ttl: Option<String>) -> Result<IssuedTokenView, ClientError> {
        self.post(&format!("/v1/access-tokens/{}/rotate", encode(token)), &RotateAccessToken { ttl }, None).await
    }
    pub async fn revoke_access_token(&self, token: &str) -> Result<RevokedView, ClientError> {
        let path = format!("/v1/access-tokens/{}", encode(token));
        parse(self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await?)
    }
    pub async fn join_tokens(&self) -> Result<Vec<JoinTokenView>, ClientError> {
        self.all("/v1/tokens").await
    }
    pub async fn revoke_join_token(&self, token: TokenId) -> Result<(), ClientError> {
        let path = format!("/v1/tokens/{token}");
        self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await.map(drop)
    }
}
