//! The client's calls for images.

use super::answer::parse;
use super::{Ask, Client, ClientError};
use crate::images::{AddImage, AddingView, ArchivePart, UploadView};
use crate::percent::encode;
use crate::view::ImageView;
use base64::Engine;
use base64::prelude::BASE64_STANDARD;
use http::Method;
use serde::Serialize;
use serde::de::DeserializeOwned;

impl Client {
    pub async fn images(&self) -> Result<Vec<ImageView>, ClientError> {
        self.get("/v1/images").await
    }
    pub async fn image(&self, name: &str) -> Result<ImageView, ClientError> {
        self.get(&format!("/v1/images/{}", encode(name))).await
    }
    /// Begins the work and gives `asked` an id. Call it again with the same value until the answer has a result.
    pub async fn add_image(&self, asked: &mut AddImage) -> Result<AddingView, ClientError> {
        asked.id.get_or_insert_with(uuid::Uuid::now_v7);
        self.post_repeatable("/v1/images", asked).await
    }
    /// Returns the position of the next part.
    pub async fn upload_image_part(
        &self,
        upload: &str,
        size_bytes: u64,
        offset_bytes: u64,
        data: &[u8],
    ) -> Result<u64, ClientError> {
        let part = ArchivePart { size_bytes, offset_bytes, data_base64: BASE64_STANDARD.encode(data) };
        let path = format!("/v1/image-uploads/{}", encode(upload));
        self.post_repeatable(&path, &part).await.map(|upload: UploadView| upload.received_bytes)
    }
    pub async fn remove_image(&self, name: &str) -> Result<(), ClientError> {
        let path = format!("/v1/images/{}", encode(name));
        self.answer(Ask { method: Method::DELETE, ..Ask::get(&path) }).await.map(drop)
    }

    /// Sends no `Idempotency-Key`. The record would keep a hash of the body with it, and the body may hold a registry's password.
    async fn post_repeatable<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Result<T, ClientError> {
        let body = serde_json::to_vec(body).expect("request bodies are plain structs");
        let ask = Ask { method: Method::POST, body: Some(body.into()), is_repeatable: true, ..Ask::get(path) };
        parse(self.answer_after_election(&ask, None).await?)
    }
}
