//! Checks the images of planned tasks on their target nodes: which images must be pulled, and which IDs the image names
//! resolve to.

use std::collections::{BTreeMap, BTreeSet};

use api::node::{GetNodeRequest, MissingImagesRequest};
use compose::Plan;
use futures::StreamExt;

use crate::client::Client;
use crate::error::{Error, Result};
use crate::registry::ResolveImage;

/// Maximum number of nodes to query concurrently.
const MAX_CONCURRENT: usize = 16;

/// An image that a node needs but does not have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct MissingImage {
    /// The hostname of the node.
    pub node: String,
    /// The image reference. Empty if the node could not be queried.
    pub image: String,
    /// The number of bytes to download, or the reason why it is unknown.
    pub bytes: Result<u64, String>,
}

/// Image IDs, by node ID and then by image name.
pub type ResolvedImages = BTreeMap<String, BTreeMap<String, String>>;

/// Returns the images that the planned tasks need, by target node.
fn required_images(plan: &Plan) -> BTreeMap<&str, BTreeSet<&str>> {
    let mut required: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for service in &plan.reply.services {
        for task in service.tasks.iter().filter(|task| !task.to.is_empty()) {
            required.entry(&task.to).or_default().insert(&service.image);
        }
    }
    required
}

/// Returns a client for `node`. `own` is the ID of the node that `client` is connected to.
fn client_for(client: &Client, own: &str, node: &str) -> Result<Client> {
    if node == own { Ok(client.clone()) } else { client.for_node(node) }
}

/// Returns the IDs that the plan's image names currently have on their nodes. `orca apply` compares these IDs, because
/// a name may be retagged before the plan is applied.
pub async fn resolve(client: &Client, plan: &Plan) -> Result<ResolvedImages> {
    resolve_ids(client, required_images(plan)).await
}

async fn resolve_ids(client: &Client, required: BTreeMap<&str, BTreeSet<&str>>) -> Result<ResolvedImages> {
    let mut resolved = ResolvedImages::new();
    if required.is_empty() {
        return Ok(resolved);
    }

    let own = client.clone().node.get_node(GetNodeRequest {}).await?.into_inner().id;
    for (node, images) in required {
        let node_client = client_for(client, &own, node)?;
        let ids = resolved.entry(node.to_owned()).or_default();
        for image in images {
            let found = client::images::find_image(&node_client, image).await?;
            ids.extend(found.map(|found| (image.to_owned(), found.id)));
        }
    }
    Ok(resolved)
}

/// Fails if any image name now resolves to a different ID than when the plan was created.
pub async fn check_unchanged(client: &Client, planned_ids: &ResolvedImages) -> Result<()> {
    let names = planned_ids.iter().map(|(node, images)| (node.as_str(), images.keys().map(String::as_str).collect()));
    let changed = changed_names(planned_ids, &resolve_ids(client, names.collect()).await?);
    if changed.is_empty() {
        return Ok(());
    }
    let names = changed.into_iter().collect::<Vec<_>>().join(", ");
    Err(Error::Precondition(format!(
        "the plan was not applied because these images have changed since the plan was created: {names}. Run `orca plan` again"
    )))
}

/// Returns the image names that now resolve to a different ID or no longer exist.
fn changed_names<'a>(planned_ids: &'a ResolvedImages, now: &ResolvedImages) -> BTreeSet<&'a str> {
    let is_same = |node: &String, name: &String, id: &String| now.get(node).and_then(|ids| ids.get(name)) == Some(id);
    let all = planned_ids.iter().flat_map(|(node, ids)| ids.iter().map(move |(name, id)| (node, name, id)));
    all.filter(|(node, name, id)| !is_same(node, name, id)).map(|(_, name, _)| name.as_str()).collect()
}

/// Returns the images that planned tasks need but that their target nodes do not have. The nodes ask registries for
/// the sizes, so [`ResolveImage::Never`] skips this check.
pub async fn missing(client: &Client, plan: &Plan, when: ResolveImage) -> Result<Vec<MissingImage>> {
    let required = required_images(plan);
    if required.is_empty() || when == ResolveImage::Never {
        return Ok(Vec::new());
    }

    let own = client.clone().node.get_node(GetNodeRequest {}).await?.into_inner().id;
    let query = |(node, images): (&str, BTreeSet<&str>)| {
        let name = plan.node_name(node).to_owned();
        let images = images.into_iter().map(str::to_owned).collect();
        let other = client_for(client, &own, node);
        async move {
            let request = MissingImagesRequest { images };
            let reply = match other {
                Ok(mut client) => {
                    client.node.missing_images(request).await.map_err(|status| status.message().to_owned())
                }
                Err(error) => Err(error.to_string()),
            };

            match reply {
                Ok(reply) => {
                    let missing = reply.into_inner().images.into_iter().map(|found| {
                        let bytes = found.error.map_or(Ok(found.bytes), Err);
                        MissingImage { node: name.clone(), image: found.image, bytes }
                    });
                    missing.collect()
                }
                Err(error) => vec![MissingImage { node: name, image: String::new(), bytes: Err(error) }],
            }
        }
    };

    let results: Vec<Vec<MissingImage>> =
        futures::stream::iter(required).map(query).buffered(MAX_CONCURRENT).collect().await;
    Ok(results.into_iter().flatten().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn detects_retagged_and_removed_images() {
        let resolved = |images: &[(&str, &str)]| {
            let ids = images.iter().map(|(name, id)| ((*name).to_owned(), (*id).to_owned()));
            ResolvedImages::from([("node".to_owned(), ids.collect())])
        };
        let planned_ids = resolved(&[("db", "1"), ("gone", "2"), ("web", "3")]);
        let now = resolved(&[("db", "1"), ("new", "2"), ("web", "4")]);
        assert_eq!(changed_names(&planned_ids, &now), BTreeSet::from(["gone", "web"]));
        assert_eq!(changed_names(&planned_ids, &ResolvedImages::new()).len(), 3);
        assert!(changed_names(&planned_ids, &planned_ids).is_empty());
    }
}
