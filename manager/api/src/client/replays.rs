//! The client's calls for the replay of HTTP requests.

use super::answer::parse;
use super::{Ask, Client, ClientError};
use crate::percent::encode;
use crate::view::{ReplayBody, ReplayView};
use http::Method;

impl Client {
    pub async fn replays(&self) -> Result<Vec<ReplayView>, ClientError> {
        self.get("/v1/replays").await
    }
    pub async fn put_replay(&self, name: &str, body: &ReplayBody) -> Result<ReplayView, ClientError> {
        let path = format!("/v1/replays/{}", encode(name));
        let body = serde_json::to_vec(body).expect("request bodies are plain structs");
        parse(self.answer(Ask { method: Method::PUT, body: Some(body.into()), ..Ask::get(&path) }).await?)
    }
    pub async fn remove_replay(&self, name: &str) -> Result<(), ClientError> {
        let path = format!("/v1/replays/{}", encode(name));
        self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await.map(drop)
    }
}
