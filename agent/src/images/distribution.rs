//! Stores all platforms of an image on every manager, so that it outlives the one that built it.

use std::sync::Arc;

use image::Store;
use image::catalog::{Origin, TagRecord, Writer};
use oci::{Digest, Reference};
use registry::Peer;

use super::cluster_registry::{is_cluster_image, now};
use super::peers::ImageSources;
use crate::Result;
use crate::offload::blocking;

async fn has_all_platforms(store: &Arc<Store>, root: Digest) -> Result<bool> {
    let store = store.clone();
    blocking("looking up an image", move || Ok(store.is_complete(&root) && store.served_manifest(&root).is_some()))
        .await
}

impl ImageSources {
    /// Stores all platforms of `root` in the repository of `name`, without a tag. Missing content comes from `peers`.
    pub(super) async fn keep(&self, store: &Arc<Store>, name: &Reference, root: Digest, peers: &[Peer]) -> Result<()> {
        let name = name.at_digest(root);
        let _leases = if has_all_platforms(store, root).await? {
            Vec::new()
        } else {
            self.registries().fetch_all_platforms(store, &name, peers).await?
        };

        let store = store.clone();
        blocking("storing an image", move || Ok(store.add_untagged(&name, root, now())?)).await
    }

    /// Copies all platforms of `root` if one of `peers` has them. Returns whether this node has them afterwards.
    ///
    /// # Errors
    /// Fails if the copy does.
    pub async fn complete(&self, store: &Arc<Store>, name: &Reference, root: Digest, peers: &[Peer]) -> Result<bool> {
        if has_all_platforms(store, root).await? {
            return Ok(true);
        }
        if self.registries().describe_on_peers(&name.at_digest(root), peers).await.is_none() {
            return Ok(false);
        }
        self.keep(store, name, root, peers).await.map(|()| true)
    }

    /// Collects `digests` from the managers that built them, and stores them as one image. Returns its digest.
    pub(crate) async fn assemble(&self, store: &Arc<Store>, name: &Reference, digests: Vec<Digest>) -> Result<Digest> {
        for digest in &digests {
            self.keep(store, name, *digest, &self.peers().managers()).await?;
        }
        if let [only] = digests.as_slice() {
            return Ok(*only);
        }

        let store = store.clone();
        let name = name.clone();
        let combine = move || {
            let (root, _lease) = store.combine(&digests)?;
            store.add_untagged(&name, root, now())?;
            Ok(root)
        };
        blocking("creating an image index", combine).await
    }

    /// Copies the stored image `root` to the other managers. If `name` has a tag, moves it here and there. Returns a
    /// warning for each manager that failed.
    pub(crate) async fn replicate(
        &self,
        store: &Arc<Store>,
        name: &Reference,
        root: Digest,
        writer: Writer,
    ) -> Result<Vec<String>> {
        let since = if is_cluster_image(name) { self.next_timestamp(store, name).await } else { now() };
        if name.tag().is_some() {
            let store = store.clone();
            let name = name.clone();
            blocking("tagging an image", move || {
                Ok(store.tag_manifest_from(Origin::Service, writer, &name, root, since)?)
            })
            .await?;
        }

        let record = &TagRecord { since, digest: Some(root), writer, origin: Origin::Service };
        let copies = self.peers().managers().into_iter().map(|peer| async move {
            let error = self.registries().replicate_image(name, record, &peer).await.err()?;
            Some(format!("cannot copy {} to the manager at {}: {error}", name.familiar(), peer.address))
        });
        let copies = Vec::from_iter(copies);
        Ok(futures::future::join_all(copies).await.into_iter().flatten().collect())
    }
}
