//! The responses of the image routes.

use std::collections::BTreeMap;

use serde::Serialize;
use serde_json::Value;

use super::{DriverData, is_default};

/// An image for a single platform. Times are in RFC 3339 format.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ImageInspect {
    pub id: String,
    pub repo_tags: Vec<String>,
    pub repo_digests: Vec<String>,
    pub parent: String,
    pub comment: String,
    pub created: String,
    pub docker_version: String,
    pub author: String,
    /// Copied unchanged from the image config.
    pub config: Value,
    pub architecture: String,
    #[serde(skip_serializing_if = "is_default")]
    pub variant: String,
    pub os: String,
    /// The size of the image in bytes.
    pub size: u64,
    pub graph_driver: DriverData,
    #[serde(rename = "RootFS")]
    pub root_fs: RootFs,
    pub metadata: ImageMetadata,
    /// Equal to `size`. Set only before API 1.44.
    #[serde(skip_serializing_if = "is_default")]
    pub virtual_size: Option<u64>,
    /// Set only before API 1.45, like `container_config`. Orca does not record the container of a commit.
    #[serde(skip_serializing_if = "is_default")]
    pub container: Option<String>,
    #[serde(skip_serializing_if = "is_default")]
    pub container_config: Option<Value>,
}

/// The layers of an image.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct RootFs {
    #[serde(rename = "Type")]
    pub kind: String,
    /// The digests of the uncompressed layers.
    pub layers: Vec<String>,
}

/// Image metadata that is stored on the node and is not part of the image.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ImageMetadata {
    pub last_tag_time: String,
}

/// An entry of `GET /images/json`. Sizes are in bytes.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ImageSummary {
    pub containers: u32,
    /// Unix seconds.
    pub created: i64,
    pub id: String,
    pub labels: Option<BTreeMap<String, String>>,
    pub parent_id: String,
    pub repo_digests: Vec<String>,
    pub repo_tags: Vec<String>,
    /// The size of the layers that other images also have, or -1 if it was not requested.
    pub shared_size: i64,
    pub size: u64,
    /// Equal to `size`. Set only before API 1.44.
    #[serde(skip_serializing_if = "is_default")]
    pub virtual_size: Option<u64>,
}

/// A build step of an image.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct HistoryResponseItem {
    pub comment: String,
    /// Unix seconds.
    pub created: i64,
    pub created_by: String,
    /// `<missing>` if the step is not an image on this node.
    pub id: String,
    pub size: u64,
    pub tags: Option<Vec<String>>,
}

/// One effect of removing an image.
#[derive(Debug, Clone, PartialEq, Serialize)]
pub enum ImageDeleteResponseItem {
    Untagged(String),
    Deleted(String),
}

/// The response of `POST /images/prune`.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct ImagePruneResponse {
    pub images_deleted: Vec<ImageDeleteResponseItem>,
    pub space_reclaimed: u64,
}

/// A repository that a search has found.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct ImageSearchResponseItem {
    pub star_count: u64,
    pub is_official: bool,
    pub name: String,
    pub is_automated: bool,
    pub description: String,
}

/// An image in a registry.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct DistributionInspect {
    pub descriptor: OciDescriptor,
    pub platforms: Vec<OciPlatform>,
}

/// Identifies a manifest or an index.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct OciDescriptor {
    #[serde(rename = "mediaType")]
    pub media_type: String,
    pub digest: String,
    pub size: u64,
}

/// A platform that an image supports.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
pub struct OciPlatform {
    pub architecture: String,
    pub os: String,
    #[serde(skip_serializing_if = "is_default")]
    pub variant: Option<String>,
}

/// The response of `POST /auth`.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct AuthResponse {
    /// If not empty, the client stores it instead of the password.
    pub identity_token: String,
    pub status: String,
}
