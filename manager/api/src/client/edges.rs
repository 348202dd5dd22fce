//! The client's calls for edges and the witness.

use super::{Ask, Client, ClientError};
use crate::percent::encode;
use crate::problem::Code;
use crate::routes::tokens::NewToken;
use crate::view::{EdgeView, TokenView};
use http::Method;

impl Client {
    pub async fn create_edge_token(&self, ttl: Option<String>) -> Result<TokenView, ClientError> {
        self.post("/v1/tokens", &NewToken { ttl, edge: true, witness: false }, None).await
    }
    pub async fn create_witness_token(&self, ttl: Option<String>) -> Result<TokenView, ClientError> {
        self.post("/v1/tokens", &NewToken { ttl, edge: false, witness: true }, None).await
    }
    /// A deployment of an older version has none.
    pub async fn edges(&self) -> Result<Vec<EdgeView>, ClientError> {
        match self.all("/v1/edges").await {
            Err(error) if error.code() == Some(Code::NoSuchRoute) => Ok(Vec::new()),
            answer => answer,
        }
    }
    pub async fn edge(&self, edge: &str) -> Result<EdgeView, ClientError> {
        self.get(&format!("/v1/edges/{}", encode(edge))).await
    }
    pub async fn remove_edge(&self, edge: &str) -> Result<(), ClientError> {
        let path = format!("/v1/edges/{}", encode(edge));
        self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await.map(drop)
    }
}
