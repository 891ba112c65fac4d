//! Finds the images to back up on the nodes. The leader checks all content against its digest.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::backup::SavedImage;
use api::client::Transport;
use api::image::images_client::ImagesClient;
use api::image::{DescribeImageRequest, ReadBlobRequest};
use api::node::ListImagesRequest;
use api::node::node_client::NodeClient;
use bytes::Bytes;
use futures::stream::{self, BoxStream};
use futures::{StreamExt, TryStreamExt};
use model::confinement::CONFINED_LABEL;
use model::{NodeId, NodeState, ServiceSpec};
use oci::manifest::{References, parse_json};
use oci::reference::CLUSTER_DOMAIN;
use oci::{Digest, Hasher};
use tokio::time::{Instant, timeout_at};
use tonic::Status;

use crate::backups::{Runner, nodes};
use crate::state::State;

/// The number of nodes that are asked for one image.
const SOURCES_MAX: usize = 16;
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(60);
/// The slowest rate at which a node may send a blob, in bytes per second.
const RATE_MIN: u64 = 32 << 10;

/// An image's reference, and the node that provides it. Without a node, the previous backup does.
pub type Origin = (String, Option<NodeId>);

/// The search for the images of one backup.
pub struct Search<'a> {
    pub runner: &'a Runner,
    pub state: &'a State,
    /// The images of the previous backup.
    pub previous: BTreeMap<String, SavedImage>,
    /// The origins that have failed, each with its error.
    pub failed: BTreeMap<Origin, String>,
    /// The nodes that have not answered in time. They are not asked again.
    pub silent: BTreeSet<NodeId>,
}

fn client(transport: Transport) -> ImagesClient<Transport> {
    ImagesClient::new(transport).max_decoding_message_size(nodes::MESSAGE_MAX)
}

async fn reply_by<T>(deadline: Instant, call: impl Future<Output = Result<T, Status>>) -> Result<T, Status> {
    timeout_at(deadline, nodes::reply(call)).await.map_err(|_| too_slow())?
}

fn too_slow() -> Status {
    Status::deadline_exceeded("the node is too slow")
}

/// Returns the images that services run or can roll back to, each with the stack of a deployer that has chosen it.
pub fn references(state: &State) -> BTreeMap<String, Option<String>> {
    let mut references = BTreeMap::new();
    let targets = state.releases.values().filter_map(|all| all.iter().rev().skip(1).find(|it| it.has_succeeded()));
    let specs = state.service_specs().chain(targets.flat_map(|release| &release.services));
    for spec in specs.filter(|spec: &&ServiceSpec| !spec.is_derived() && spec.preview().is_none()) {
        references.extend(spec.images().map(|image| (image.to_owned(), spec.labels.get(CONFINED_LABEL).cloned())));
    }
    references
}

/// Returns the tags in the cluster's registry, which every manager has.
pub async fn registry_tags(runner: &Runner) -> Result<Vec<String>, Status> {
    let transport = nodes::transport(runner, runner.store.node());
    let mut client = NodeClient::new(transport).max_decoding_message_size(nodes::MESSAGE_MAX);
    let images = nodes::reply(client.list_images(ListImagesRequest::default())).await?.into_inner().images;

    let tags = images.into_iter().flat_map(|image| image.references);
    Ok(tags.filter(|tag| tag.split_once('/').is_some_and(|(domain, _)| domain == CLUSTER_DOMAIN)).collect())
}

/// Returns the size of each config and layer of `image`.
pub fn blobs_of(image: &SavedImage) -> BTreeMap<Digest, u64> {
    let mut blobs = BTreeMap::new();
    for listed in image.documents.iter().filter_map(|bytes| parse_json::<References>("a manifest", bytes).ok()) {
        blobs.extend(listed.blobs().map(|blob| (blob.digest, blob.size)));
    }
    blobs
}

/// Returns whether the documents of `image` are those that the digest in `reference` stands for.
fn is_authentic(reference: &str, image: &SavedImage) -> bool {
    let Some((root, manifests)) = image.documents.split_first() else { return false };
    let Ok(listed) = parse_json::<References>("a manifest", root) else { return false };

    reference.split_once('@').is_none_or(|(_, digest)| digest == Digest::sha256(root).to_string())
        && manifests.iter().all(|bytes| listed.manifests.iter().any(|it| it.digest == Digest::sha256(bytes)))
        && !blobs_of(image).is_empty()
}

impl Search<'_> {
    /// Finds an image and its node. The result is empty if it is not found.
    pub async fn find(&mut self, reference: &str, confined_stack: Option<String>) -> (SavedImage, Option<NodeId>) {
        let previous = self.previous.get(reference).cloned();
        if let Some(public) = previous.clone().filter(|it| it.is_in_registry) {
            return (public, None);
        }

        for node in self.sources(reference) {
            let ask_registry = previous.is_none() && node == self.runner.store.node();
            let request = DescribeImageRequest {
                image: reference.to_owned(),
                ask_registry,
                confined_stack: confined_stack.clone(),
            };

            match self.describe(node, request).await {
                Ok(image) if ask_registry && image.is_in_registry => return (image, None),
                Ok(image) if is_authentic(reference, &image) => {
                    let tag = image.tag.filter(|_| !self.state.is_worker(node));
                    return (SavedImage { is_in_registry: false, documents: image.documents, tag }, Some(node));
                }
                Ok(_) => {}
                Err(status) => {
                    drop(self.failed.insert((reference.to_owned(), Some(node)), status.message().to_owned()))
                }
            }
        }

        let mut kept =
            previous.filter(|_| !self.failed.contains_key(&(reference.to_owned(), None))).unwrap_or_default();
        // The tag may have moved to the image of a later release.
        kept.tag.take_if(|_| reference.contains('@'));
        (kept, None)
    }

    async fn describe(&mut self, node: NodeId, request: DescribeImageRequest) -> Result<SavedImage, Status> {
        if self.silent.contains(&node) {
            return Err(too_slow());
        }

        let mut client = client(nodes::transport(self.runner, node));
        let deadline = Instant::now() + RESPONSE_TIMEOUT;
        let response = reply_by(deadline, client.describe_image(request)).await;
        self.silent.extend((Instant::now() >= deadline).then_some(node));
        Ok(response?.into_inner())
    }

    /// Returns the nodes to ask. Only managers say what a tag means.
    fn sources(&self, reference: &str) -> Vec<NodeId> {
        let state = self.state;
        let up = state.nodes.values().filter(|node| node.state != NodeState::Down).map(|node| node.id);
        let mut nodes = Vec::from_iter(up.filter(|node| reference.contains('@') || !state.is_worker(*node)));
        nodes.sort_by_cached_key(|node| {
            let has_task =
                state.tasks_on(*node).any(|task| task.spec.container_images().any(|image| image == reference));
            (*node != self.runner.store.node(), state.is_worker(*node), !has_task)
        });

        nodes.truncate(SOURCES_MAX);
        nodes.retain(|node| !self.failed.contains_key(&(reference.to_owned(), Some(*node))));
        nodes
    }
}

/// Returns a stream that downloads a blob once it is polled. It withholds the last part of a wrong blob.
pub fn download(source: Option<Transport>, digest: Digest, size: u64) -> BoxStream<'static, Result<Bytes, Status>> {
    let open = async move {
        let source = source.ok_or_else(|| Status::data_loss("no node has it, and its last backup is damaged"))?;
        let deadline = Instant::now() + RESPONSE_TIMEOUT + Duration::from_secs(size / RATE_MIN);
        let mut client = client(source);
        let parts = reply_by(deadline, client.read_blob(ReadBlobRequest { digest: digest.to_string() })).await?;

        let start = Some((parts.into_inner(), Hasher::new()));
        Ok::<_, Status>(stream::try_unfold(start, move |rest| async move {
            let Some((mut parts, mut hasher)) = rest else { return Ok(None) };
            let part = reply_by(deadline, parts.message()).await?.unwrap_or_default().chunk;
            hasher.update(&part);

            if hasher.size() < size && !part.is_empty() {
                Ok(Some((Bytes::from(part), Some((parts, hasher)))))
            } else if hasher.size() == size && hasher.finish() == digest {
                Ok(Some((Bytes::from(part), None)))
            } else {
                Err(Status::data_loss(format!("the node's copy of {digest} is corrupt")))
            }
        }))
    };
    stream::once(open).try_flatten().boxed()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_can_neither_replace_nor_extend_a_pinned_image() {
        let manifest = |config: &[u8]| {
            format!(r#"{{"config":{{"mediaType":"a/b","digest":"{}","size":1}}}}"#, Digest::sha256(config)).into_bytes()
        };
        let reference = format!("app@{}", Digest::sha256(&manifest(b"a")));
        let accepts = |documents| is_authentic(&reference, &SavedImage { documents, ..SavedImage::default() });

        assert!(accepts(vec![manifest(b"a")]));
        assert!(!accepts(vec![manifest(b"b")]));
        assert!(!accepts(vec![manifest(b"a"), manifest(b"b")]));
    }
}
