//! Provides images for the backup of the cluster.

use std::collections::BTreeMap;
use std::io::{self, Write};
use std::time::Duration;

use ::registry::Requester;
use api::backup::{SavedImage, SavedTag};
use api::image as wire;
use image::Store;
use image::catalog::Writer;
use model::confinement::CONFINED_LABEL;
use oci::{Digest, Reference};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::service::{ImagesService, ResponseStream};
use crate::images::is_cluster_image;
use crate::offload::blocking;

/// If a registry takes longer, the image is backed up.
const REGISTRY_TIMEOUT: Duration = Duration::from_secs(10);

pub async fn describe_image(
    service: &ImagesService,
    request: wire::DescribeImageRequest,
) -> Result<SavedImage, Status> {
    let wire::DescribeImageRequest { image, ask_registry, confined_stack } = request;
    let pinned = image.parse::<Reference>().ok().filter(|name| name.digest().is_some());
    let digest = pinned.as_ref().and_then(Reference::digest).copied();

    let store = service.node().images.clone();
    let found = blocking("reading an image", move || Ok(describe(&store, &image, digest))).await?.unwrap_or_default();

    // A pinned image has a tag only if it was built or loaded here.
    let Some(name) = pinned.filter(|name| ask_registry && found.tag.is_none() && outlives_cluster(name)) else {
        return Ok(found);
    };
    let labels = BTreeMap::from_iter(confined_stack.map(|stack| (CONFINED_LABEL.to_owned(), stack)));
    let registries = service.node().image_sources.registries().on_behalf_of(Requester::of_container(&labels));

    // Credentials may have expired by the time of a rebuild, so only a public image counts.
    let resolved = tokio::time::timeout(REGISTRY_TIMEOUT, registries.resolve(&name, None)).await;
    Ok(if matches!(resolved, Ok(Ok(_))) { SavedImage { is_in_registry: true, ..SavedImage::default() } } else { found })
}

/// Returns whether the registry of `name` may be outside the cluster.
fn outlives_cluster(name: &Reference) -> bool {
    !is_cluster_image(name) && !["localhost", "127.", "[::1]"].iter().any(|host| name.domain().starts_with(host))
}

fn describe(store: &Store, text: &str, pinned: Option<Digest>) -> Option<SavedImage> {
    let root = pinned.or_else(|| store.root_digest(text).ok())?;
    let tag = || {
        let name = text.split('@').next()?.parse::<Reference>().ok()?.with_default_tag();
        let tag = store.resolve_tag(&name)?;
        let is_pulled = tag.pulled && !is_cluster_image(&name);
        (pinned.is_none() || tag.digest == root && !is_pulled).then(|| SavedTag {
            is_deployers: tag.writer == Writer::Deployer,
            pulled_digest: is_pulled.then(|| tag.digest.to_string()),
        })
    };
    Some(SavedImage { is_in_registry: false, documents: store.complete_documents(&root)?, tag: tag() })
}

pub async fn read_blob(
    service: &ImagesService,
    request: wire::ReadBlobRequest,
) -> Result<ResponseStream<wire::SaveChunk>, Status> {
    let digest = request.digest.parse::<Digest>().map_err(|error| Status::invalid_argument(error.to_string()))?;
    let store = service.node().images.clone();
    let (sender, receiver) = mpsc::channel(1);

    tokio::task::spawn_blocking(move || {
        let send = || -> io::Result<()> {
            let (mut file, _) = store.served_blob(&digest).ok_or(io::ErrorKind::NotFound)?;
            let mut writer = api::chunks::writer(sender.clone(), |chunk| Ok(wire::SaveChunk { chunk }));
            io::copy(&mut file, &mut writer)?;
            writer.flush()
        };
        if let Err(error) = send() {
            // This fails only if the leader has disconnected.
            let _ = sender.blocking_send(Err(Status::internal(format!("cannot read {digest}: {error}"))));
        }
    });
    Ok(ReceiverStream::new(receiver))
}
