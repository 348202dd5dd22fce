//! The client's calls for shared addresses.

use super::{Ask, Client, ClientError};
use crate::percent::encode;
use crate::view::{AddressBody, AddressView};
use http::Method;

impl Client {
    pub async fn addresses(&self) -> Result<Vec<AddressView>, ClientError> {
        self.get("/v1/addresses").await
    }
    pub async fn put_address(&self, name: &str, body: &AddressBody) -> Result<AddressView, ClientError> {
        self.with_body(Method::PUT, &format!("/v1/addresses/{}", encode(name)), body, None).await
    }
    pub async fn remove_address(&self, name: &str) -> Result<(), ClientError> {
        let path = format!("/v1/addresses/{}", encode(name));
        self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await.map(drop)
    }
}
