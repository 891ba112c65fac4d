//! Checks the images of planned tasks on their target nodes: which images must be pulled, and which IDs the image names
//! resolve to.

use std::collections::{BTreeMap, BTreeSet};

use api::node::{GetNodeRequest, MissingImagesRequest};
use futures::StreamExt;

use super::Planned;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::registry;

/// Maximum number of nodes to query concurrently.
const AT_ONCE: usize = 16;

/// An image that a node needs but does not have.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Missing {
    /// The hostname of the node.
    pub node: String,
    /// The image reference. Empty if the node could not be queried.
    pub image: String,
    /// The number of bytes to download, or the reason why it is unknown.
    pub bytes: Result<u64, String>,
}

/// Image IDs, by node ID and then by image name.
pub type Meant = BTreeMap<String, BTreeMap<String, String>>;

/// Returns the images that the planned tasks need, by target node.
fn wanted(planned: &Planned) -> BTreeMap<&str, BTreeSet<&str>> {
    let mut wanted: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    for service in &planned.reply.services {
        for task in service.tasks.iter().filter(|task| !task.to.is_empty()) {
            wanted.entry(&task.to).or_default().insert(&service.image);
        }
    }
    wanted
}

/// Returns a client for `node`. `own` is the ID of the node that `client` is connected to.
fn at(client: &Client, own: &str, node: &str) -> Result<Client> {
    if node == own { Ok(client.clone()) } else { client.at(node) }
}

/// Resolves the image names of a project to their current IDs. The names are local to the node and may refer to other
/// images by the time the plan is applied.
pub async fn meant(client: &Client, planned: &Planned) -> Result<Meant> {
    ids(client, wanted(planned)).await
}

async fn ids(client: &Client, wanted: BTreeMap<&str, BTreeSet<&str>>) -> Result<Meant> {
    let mut meant = Meant::new();
    if wanted.is_empty() {
        return Ok(meant);
    }
    let own = client.clone().node.get_node(GetNodeRequest {}).await?.into_inner().id;
    for (node, images) in wanted {
        let (mut there, ids) = (at(client, &own, node)?, meant.entry(node.to_owned()).or_default());
        for image in images {
            let found = registry::find(&mut there, image).await?;
            ids.extend(found.map(|found| (image.to_owned(), found.id)));
        }
    }
    Ok(meant)
}

/// Fails if any image name now resolves to a different ID than when the plan was created.
pub async fn check(client: &Client, then: &Meant) -> Result<()> {
    let names = then.iter().map(|(node, images)| (node.as_str(), images.keys().map(String::as_str).collect()));
    let moved = moved(then, &ids(client, names.collect()).await?);
    if moved.is_empty() {
        return Ok(());
    }
    let names = moved.into_iter().collect::<Vec<_>>().join(", ");
    Err(Error::NotConverged(format!(
        "the plan was not applied because these images have changed since it was created: {names}. Run `orca plan` again"
    )))
}

/// Returns the image names that now resolve to a different ID or no longer exist.
fn moved<'a>(then: &'a Meant, now: &Meant) -> BTreeSet<&'a str> {
    let is_same = |node: &String, name: &String, id: &String| now.get(node).and_then(|ids| ids.get(name)) == Some(id);
    let all = then.iter().flat_map(|(node, ids)| ids.iter().map(move |(name, id)| (node, name, id)));
    all.filter(|(node, name, id)| !is_same(node, name, id)).map(|(_, name, _)| name.as_str()).collect()
}

/// Queries each node that would receive a task for the images that it lacks.
pub async fn missing(client: &Client, planned: &Planned) -> Result<Vec<Missing>> {
    let wanted = wanted(planned);
    if wanted.is_empty() {
        return Ok(Vec::new());
    }
    let own = client.clone().node.get_node(GetNodeRequest {}).await?.into_inner().id;
    let ask = |(node, images): (&str, BTreeSet<&str>)| {
        let (name, images) = (planned.node(node).to_owned(), images.into_iter().map(str::to_owned).collect());
        let other = at(client, &own, node);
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
                        Missing { node: name.clone(), image: found.image, bytes }
                    });
                    missing.collect()
                }
                Err(error) => vec![Missing { node: name, image: String::new(), bytes: Err(error) }],
            }
        }
    };
    let asked: Vec<Vec<Missing>> = futures::stream::iter(wanted).map(ask).buffered(AT_ONCE).collect().await;
    Ok(asked.into_iter().flatten().collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_name_that_means_another_image_or_none_has_moved() {
        let meant = |images: &[(&str, &str)]| {
            let ids = images.iter().map(|(name, id)| ((*name).to_owned(), (*id).to_owned()));
            Meant::from([("node".to_owned(), ids.collect())])
        };
        let then = meant(&[("db", "1"), ("gone", "2"), ("web", "3")]);
        let now = meant(&[("db", "1"), ("new", "2"), ("web", "4")]);
        assert_eq!(moved(&then, &now), BTreeSet::from(["gone", "web"]));
        assert_eq!(moved(&then, &Meant::new()).len(), 3);
        assert!(moved(&then, &then).is_empty());
    }
}
