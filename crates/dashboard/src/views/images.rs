//! The images of one node.

use api::node::{Image, ListImagesRequest};
use model::Timestamp;
use serde::Serialize;

use super::per_node;
use super::rows::millis;
use crate::app::App;
use crate::error::Result;

/// An image, without its configuration.
#[derive(Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
#[serde(rename_all = "camelCase")]
pub struct ImageRow {
    id: String,
    tags: Vec<String>,
    /// References of the form `REPOSITORY@DIGEST`. An image that was fetched for a task may have no other name.
    digests: Vec<String>,
    platform: String,
    /// In bytes, including layers that other images share.
    size: u64,
    containers: u32,
    created_at: Option<i64>,
}

/// Lists the images of one node.
pub async fn list(app: App, node: String) -> Result<Vec<ImageRow>> {
    let mut client = per_node::connect(&app, &node)?;
    let images = client.node.list_images(ListImagesRequest { all: true, reference: None }).await?.into_inner().images;
    let row = |image: Image| ImageRow {
        id: image.id,
        tags: image.references,
        digests: image.digests,
        platform: format!("{}/{}", image.os, image.architecture),
        size: image.size,
        containers: image.containers,
        created_at: millis(Timestamp(image.created_at)),
    };
    Ok(images.into_iter().map(row).collect())
}
