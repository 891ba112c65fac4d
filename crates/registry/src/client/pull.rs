//! Pulls an image. Fetches the manifest for one platform, downloads the layers in parallel, and unpacks each layer as
//! soon as the layers below it are ready. The image is tagged only when it is complete.

use std::pin::pin;
use std::sync::{Arc, mpsc};

use futures::stream::{FuturesOrdered, TryStreamExt};
use image::snapshot::Unpacker;
use image::store::{Image, Lease, PulledImage, Store, VerifiedImage};
use oci::manifest::{Descriptor, Platform};
use oci::reference::Reference;
use oci::{Digest, chain_ids};

use super::multi_source::LayerSources;
use super::progress::{Event, LayerState, Reporter, TransferResult};
use super::repository::{Document, Repository};
use super::select_platform::{ManifestSelector, SelectedManifest};
use super::{Credentials, Error, Registries, Requester, Result, blocking};

/// The parameters of a pull.
#[derive(Clone, Debug)]
pub struct PullRequest {
    /// The image to pull. The default tag is `latest`.
    pub reference: Reference,
    /// Whether to pull every tag of the repository.
    pub all_tags: bool,
    /// The platform to pull the image for.
    pub platform: Platform,
    pub credentials: Option<Credentials>,
    /// The current time, in seconds since the Unix epoch.
    pub now: i64,
}

/// The state of one pull.
struct Pull<'a> {
    registries: &'a Registries,
    /// The repositories that have the image. The manifest and config are fetched from the first.
    sources: &'a [Arc<Repository>],
    /// Nodes that may be pulling the same image concurrently.
    upstream_peers: &'a [Arc<Repository>],
    repository: &'a Arc<Repository>,
    store: &'a Arc<Store>,
    unpacker: &'a Unpacker,
    reporter: &'a Reporter,
    request: &'a PullRequest,
}

impl Registries {
    /// Pulls an image into `store`, unpacks it, and sends progress to `reporter`. On failure, the store's tags are
    /// unchanged.
    ///
    /// Dropping the future cancels the pull, except for layers that other pulls are waiting for. The next garbage
    /// collection removes the content downloaded so far.
    pub async fn pull(
        &self,
        store: &Arc<Store>,
        unpacker: &Unpacker,
        request: PullRequest,
        reporter: &Reporter,
    ) -> Result<()> {
        self.pull_with_peers(&[], store, unpacker, request, reporter).await
    }

    /// Pulls from the registry, but also fetches partial content from `upstream_peers`, which may be pulling the same
    /// image.
    pub(super) async fn pull_with_peers(
        &self,
        upstream_peers: &[Arc<Repository>],
        store: &Arc<Store>,
        unpacker: &Unpacker,
        request: PullRequest,
        reporter: &Reporter,
    ) -> Result<()> {
        let repositories = self.repositories(&request.reference, request.credentials.as_ref())?;
        let mut names = vec![request.reference.clone().with_default_tag()];
        if request.all_tags {
            names = all_tags(&repositories, &request.reference).await?;
        }

        for name in names {
            let mut advice = None;
            let mut rest = repositories.iter();
            loop {
                // The registry itself is always the last endpoint.
                let Some(repository) = rest.next() else { return Err(Error::no_source_for_image(&name)) };
                let sources = std::slice::from_ref(repository);
                let request = &request;
                let pull =
                    Pull { registries: self, sources, upstream_peers, repository, store, unpacker, reporter, request };

                match pull.run(&name).await {
                    Ok(()) => break,
                    Err(error) if repository.is_mirror() => {
                        advice = repository.report_mirror_failure(&error).or(advice);
                    }
                    Err(error) => return Err(error.with_note(advice).for_pull(&name)),
                }
            }
        }
        Ok(())
    }

    /// Pulls from nodes that all have the image, spreading the layer downloads across them.
    pub(super) async fn pull_from(
        &self,
        sources: &[Arc<Repository>],
        upstream_peers: &[Arc<Repository>],
        store: &Arc<Store>,
        unpacker: &Unpacker,
        request: &PullRequest,
        reporter: &Reporter,
    ) -> Result<()> {
        let repository = sources.first().ok_or_else(|| Error::no_source_for_image(&request.reference))?;
        let pull = Pull { registries: self, sources, upstream_peers, repository, store, unpacker, reporter, request };
        pull.run(&request.reference).await
    }
}

/// Lists the tags at the first endpoint that has any.
async fn all_tags(repositories: &[Arc<Repository>], reference: &Reference) -> Result<Vec<Reference>> {
    let mut tags = Ok(Vec::new());
    for repository in repositories {
        tags = repository.tags().await;
        if tags.as_ref().is_ok_and(|tags| !tags.is_empty()) {
            break;
        }
    }
    let tags = tags.map_err(|error| error.for_pull(reference))?;
    let name = |tag: &String| format!("{}:{tag}", reference.name()).parse::<Reference>();
    let names: oci::Result<Vec<Reference>> = tags.iter().map(name).collect();
    Ok(names?)
}

impl Pull<'_> {
    async fn run(&self, name: &Reference) -> Result<()> {
        let tag_or_digest =
            name.digest().map_or_else(|| name.tag().unwrap_or_default().to_owned(), ToString::to_string);
        self.reporter.emit(Event::Sources(self.sources.iter().map(|source| source.host()).collect())).await;
        let top = self.repository.manifest(&tag_or_digest).await?;

        // Clients of the Engine API get an HTTP status only for an error that precedes the first message.
        self.reporter.emit(Event::Pulling { repository: name.path().to_owned(), tag_or_digest }).await;
        let digest = top.descriptor.digest;

        // Store the top-level document, because other nodes, including those of other architectures, request it.
        let top_store = Arc::clone(self.store);
        let bytes = top.bytes.clone();
        let _top = blocking("storing a manifest", move || {
            let lease = top_store.lease([digest]);
            top_store.put_document(&bytes)?;
            Ok(lease)
        })
        .await?;

        let selector = ManifestSelector {
            repository: self.repository,
            store: self.store,
            platform: &self.request.platform,
            any_architecture: self.registries.any_architecture,
        };
        let selected = selector.select(name, top).await?;
        let SelectedManifest { document, manifest, config, config_bytes } = selected;
        let id = manifest.config.digest;
        let layers = manifest.layers.iter().map(|layer| layer.digest);
        let leased = layers.chain([document.descriptor.digest, id]).chain(chain_ids(&config.rootfs.diff_ids));

        // The lease protects both existing and new content of the image from garbage collection until the pull ends.
        let store = Arc::clone(self.store);
        let leased: Vec<Digest> = leased.collect();
        let _lease = blocking("acquiring a lease", move || Ok(store.lease(leased))).await?;
        let image = Image { id, manifest, config };
        let (stored, _stored_lease) = self.stored(&image).await?.unzip();
        let verified = match stored {
            Some(stored) => stored,
            None => {
                let sizes = self.layers(&image).await?;
                VerifiedImage { image, manifest: document.descriptor.clone(), sizes }
            }
        };

        let done = self.finish(name, digest, document, config_bytes, verified).await?;
        self.reporter.emit(Event::Done(done)).await;
        Ok(())
    }

    /// Unpacks and returns the stored image that has the ID of `image`. The pull must then record that one, because the
    /// registry's manifest may list other blobs, which nothing has verified.
    async fn stored(&self, image: &Image) -> Result<Option<(VerifiedImage, Lease)>> {
        let store = Arc::clone(self.store);
        let unpacker = self.unpacker.clone();
        let id = image.id;
        let found = blocking("unpacking an image", move || {
            let Some((stored, lease)) = store.lease_image(&id) else { return Ok(None) };
            store.prepare(&stored.image, &unpacker)?;
            Ok(Some((stored, lease)))
        })
        .await?;

        if found.is_some() {
            for layer in &image.manifest.layers {
                self.reporter.layer(layer.digest, LayerState::Exists, layer.size).await;
            }
        }
        Ok(found)
    }

    /// Downloads and unpacks the missing layers. Returns the uncompressed size of each layer.
    async fn layers(&self, image: &Image) -> Result<Vec<u64>> {
        let store = Arc::clone(self.store);
        let unpacker = self.unpacker.clone();
        let layers = &image.manifest.layers;
        for layer in layers {
            self.reporter.layer(layer.digest, LayerState::Waiting, layer.size).await;
        }

        let (ready_tx, ready_rx) = mpsc::channel();
        let fetching = async move {
            let fetches = layers.iter().enumerate().map(|(index, layer)| self.layer(index, layer));
            let mut fetches: FuturesOrdered<_> = fetches.collect();
            while let Some(is_new) = fetches.try_next().await? {
                // The send fails if unpacking has stopped. That error is reported below.
                let _ = ready_tx.send(is_new);
            }
            Ok::<_, Error>(())
        };

        let image = image.clone();
        let reporter = self.reporter.clone();
        let work = move || unpack(&store, &image, &unpacker, ready_rx, &reporter);
        let mut unpacking = pin!(blocking("unpacking an image", work));
        tokio::select! {
            biased;
            sizes = &mut unpacking => sizes,
            fetched = fetching => {
                // Wait for the unpacker even after a failure, so that the next garbage collection sees everything it
                // wrote.
                let sizes = unpacking.await;
                fetched.and(sizes)
            }
        }
    }

    /// Downloads the blob of a layer unless it is already stored. Returns whether it was downloaded.
    async fn layer(&self, index: usize, layer: &Descriptor) -> Result<bool> {
        let store = Arc::clone(self.store);
        let blob = layer.clone();
        if blocking("looking for a layer", move || Ok(store.has_layer(&blob))).await? {
            self.reporter.layer(layer.digest, LayerState::Exists, layer.size).await;
            return Ok(false);
        }

        // Start each layer at a different source to spread the load.
        let mut sources = LayerSources { complete: self.sources.to_vec(), partial: self.upstream_peers.to_vec() };
        sources.complete.rotate_left(index % self.sources.len().max(1));
        let requester = &self.registries.egress.requester;
        self.registries.transfers.fetch(requester, &sources, self.store, layer, self.reporter).await?;
        self.reporter.layer(layer.digest, LayerState::Downloaded, layer.size).await;
        Ok(true)
    }

    /// Stores the manifest and config, and tags the image.
    async fn finish(
        &self,
        name: &Reference,
        digest: Digest,
        document: Document,
        config_bytes: Vec<u8>,
        verified: VerifiedImage,
    ) -> Result<TransferResult> {
        let store = Arc::clone(self.store);
        let name = name.clone();
        let now = self.request.now;
        let build_cache_key = self.registries.build_cache_key;
        let origin = self.registries.origin;

        // Others look up the same index, so a deployer must not choose which of its images they find.
        let is_admin = self.registries.egress.requester == Requester::Operator;
        let recorded =
            if is_admin || self.request.platform == Platform::host() { digest } else { document.descriptor.digest };

        blocking("tagging an image", move || {
            store.put_document(&document.bytes)?;
            store.put_document(&config_bytes)?;
            let served = &document.descriptor;
            let VerifiedImage { image, manifest, sizes } = verified;
            let pulled = PulledImage { image: &image, manifest: &manifest, sizes, name: &name, digest };
            let changed = match build_cache_key {
                Some(key) => store.cache_base(&key, &pulled, served.digest, now).map(|()| false)?,
                None => store.add_pulled(origin, PulledImage { digest: recorded, ..pulled }, now)?,
            };
            Ok(TransferResult { reference: name.to_string(), digest, changed, id: image.id, size: served.size })
        })
        .await
    }
}

/// Unpacks each layer once `ready_rx` signals that its blob is stored. The signal's value is true for a newly
/// downloaded blob. Returns the uncompressed size of each layer.
fn unpack(
    store: &Store,
    image: &Image,
    unpacker: &Unpacker,
    ready_rx: mpsc::Receiver<bool>,
    reporter: &Reporter,
) -> Result<Vec<u64>> {
    let mut steps = store.unpack_pulled_layers(image, unpacker);
    let unpack = |layer: &Descriptor| {
        let is_new = ready_rx.recv().map_err(|_| Error::Internal("waiting for a layer"))?;
        let report = |state| is_new.then(|| reporter.bytes(layer.digest, state, layer.size, layer.size));
        report(LayerState::Extracting);
        let size = steps.next().ok_or(Error::Internal("looking for a layer in its image"))??;
        report(LayerState::Pulled);
        Ok(size)
    };
    image.manifest.layers.iter().map(unpack).collect()
}
