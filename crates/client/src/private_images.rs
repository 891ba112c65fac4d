//! Finds the images of services that must be pulled with a user's credentials.

use std::collections::BTreeSet;

use api::client::Connection;
use api::node::MissingImagesRequest;
use tonic::Status;

/// Returns those `images` that the node lacks, and can neither fetch from another node nor pull anonymously.
pub async fn private_images(client: &mut Connection, images: Vec<String>) -> Result<Vec<String>, Status> {
    let missing = client.node.missing_images(MissingImagesRequest { images }).await?.into_inner().images;
    Ok(missing.into_iter().filter(|found| found.error.is_some()).map(|found| found.image).collect())
}

/// Returns whether the nodes differ in architecture, so that one node's copy of an image cannot serve all of them.
pub async fn has_mixed_architectures(client: &mut Connection) -> Result<bool, Status> {
    let nodes = client.control.cluster_with_all_nodes().await?.nodes;
    let architectures = nodes.into_iter().filter_map(|node| Some(node.description?.architecture));
    Ok(architectures.collect::<BTreeSet<String>>().len() > 1)
}
