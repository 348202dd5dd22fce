//! Requests about images, and what the node must provide to answer them.

use crate::backend_answers::rejected::Rejected;
use crate::schema::ToSchema;
use async_trait::async_trait;
use pgstead_types::images::ContainersSeen;
use pgstead_types::{NodeId, Secret};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use uuid::Uuid;

/// In base64, a part of this size still fits into a request's body.
pub const PART_BYTES_MAX: usize = 180 << 10;

/// The last report on containers of each reachable node. It is `None` for a node that has only just started.
pub type ContainersByNode = BTreeMap<NodeId, Option<ContainersSeen>>;

#[async_trait]
pub trait ImageService: Send + Sync {
    /// Begins the work, or joins the running work for the same name and source. It waits about a second for the end.
    async fn add_image(&self, id: Uuid, name: &str, source: ImageSource) -> Result<AddingView, Rejected>;
    /// Appends `data` if the upload has exactly `offset` bytes. Returns the number of bytes that it has afterwards.
    async fn upload_part(&self, upload: &str, size_bytes: u64, offset: u64, data: Vec<u8>) -> Result<u64, Rejected>;
    /// Removes the image, or cancels the work that is adding it.
    async fn remove_image(&self, name: &str) -> Result<(), Rejected>;
    /// Only the controller has the reports.
    async fn containers(&self) -> Option<ContainersByNode>;
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ImageSource {
    Registry { reference: String, login: Option<(String, Secret)>, ca_pem: Option<String> },
    Archive(UploadedArchive),
}

/// An image to add, from a registry or from an uploaded archive.
#[derive(Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct AddImage {
    /// The name by which specs refer to the image.
    pub name: String,
    /// Repeat the request with the same id until the answer has a result. Without an id, a failure may be missed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schema(value_type = Option<String>, format = "uuid")]
    pub id: Option<Uuid>,
    /// The image in a registry, such as `registry.example/postgis:17-3.5`. It excludes `archive`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub reference: Option<String>,
    /// The user for the registry. The login is used for this pull and is not stored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub user: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub password: Option<String>,
    /// CA certificates in PEM, which this pull trusts in addition to the host's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_pem: Option<String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub archive: Option<UploadedArchive>,
}

/// An OCI archive, or the output of `docker save`, whose parts have all been uploaded.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct UploadedArchive {
    /// The first 32 hexadecimal digits of the file's SHA-256.
    pub upload: String,
    /// The file's name, for people only.
    pub file_name: String,
}

impl UploadedArchive {
    /// The text that an image of this file has as its source.
    pub fn source(&self) -> String {
        let name: String = self.file_name.chars().filter(|letter| !letter.is_control()).take(200).collect();
        format!("{name} (file {})", self.upload)
    }
}

/// The state of an image that is being added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct AddingView {
    /// The image's digest. It is `null` while the work continues.
    pub result: Option<String>,
    /// The current step, in words.
    pub progress: Option<String>,
    /// Whether this work has added the image. It is false if the name already had that digest.
    pub changed: bool,
}

/// A part of an archive. A part with no data only asks how much has arrived.
#[derive(Clone, Default, Serialize, Deserialize, ToSchema)]
#[serde(deny_unknown_fields)]
pub struct ArchivePart {
    /// The size of the whole file.
    pub size_bytes: u64,
    /// The part's position in the file. The part is ignored unless exactly this many bytes have arrived.
    pub offset_bytes: u64,
    /// At most 180 KiB, in base64 with padding.
    pub data_base64: String,
}

/// The state of an upload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, ToSchema)]
pub struct UploadView {
    /// The position of the next part.
    pub received_bytes: u64,
}
