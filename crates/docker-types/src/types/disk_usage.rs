//! The response of `GET /system/df`.

use serde::Serialize;

use super::{ContainerSummary, ImageSummary, Volume, is_default};

/// The objects that use disk space. A list is `None` if the client did not request it.
#[derive(Debug, Default, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct DiskUsage {
    /// The total size of all image layers in bytes.
    pub layers_size: u64,
    pub images: Option<Vec<ImageSummary>>,
    pub containers: Option<Vec<ContainerSummary>>,
    pub volumes: Option<Vec<Volume>>,
    pub build_cache: Option<Vec<BuildCache>>,
    #[serde(skip_serializing_if = "is_default")]
    pub image_usage: Option<KindUsage<ImageSummary>>,
    #[serde(skip_serializing_if = "is_default")]
    pub container_usage: Option<KindUsage<ContainerSummary>>,
    #[serde(skip_serializing_if = "is_default")]
    pub volume_usage: Option<KindUsage<Volume>>,
    #[serde(skip_serializing_if = "is_default")]
    pub build_cache_usage: Option<KindUsage<BuildCache>>,
}

/// The disk usage of one kind of object, since version 1.52.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct KindUsage<T> {
    #[serde(flatten)]
    pub totals: UsageTotals,
    /// Set only in verbose output.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub items: Vec<T>,
}

/// The number of objects of one kind, and their sizes in bytes.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct UsageTotals {
    pub active_count: usize,
    pub total_count: usize,
    pub reclaimable: u64,
    pub total_size: u64,
}

/// An entry of the build cache. Times are in RFC 3339 format.
#[derive(Debug, Clone, Default, PartialEq, Serialize)]
#[serde(rename_all = "PascalCase")]
pub struct BuildCache {
    #[serde(rename = "ID")]
    pub id: String,
    #[serde(rename = "Type")]
    pub kind: String,
    pub description: String,
    pub in_use: bool,
    pub shared: bool,
    pub size: u64,
    pub created_at: String,
    pub last_used_at: String,
    pub usage_count: u32,
}
