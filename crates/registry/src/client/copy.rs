//! Copies images unchanged between registries, nodes, and OCI layouts in directories or archives. Nothing is unpacked.
//! Between registries and nodes, blobs are streamed through memory.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use http_body_util::{BodyExt, StreamBody};
use http_client::body::{Body, file_range_body};
use http_client::connector::TunnelDialer;
use hyper::body::Frame;
use image_io::content::ContentStore;
use image_io::layout::{Layout, LayoutRef};
use oci::Digest;
use oci::manifest::{Descriptor, ImageConfig, Index, Manifest, NESTING_LIMIT, Platform, References, parse_json};
use oci::reference::Reference;
use url::Url;

use super::documents::{media_type, tag, tag_or_digest};
use super::repository::{Document, Repository};
use super::resume::ResumedBody;
use super::retry::wait_before_retry;
use super::upload::{BlobUpload, watch_for_stall};
use super::{Registries, RemoteRef, Result, blocking, transfer};

/// The source or destination of an image copy.
#[derive(Clone)]
pub enum CopyEndpoint {
    /// An image in a registry.
    Registry(RemoteRef),
    /// A repository in a registry. The image is pushed by digest only, without a tag.
    Repository(RemoteRef),
    /// An image on the node that the dialer connects to.
    Node(TunnelDialer, Reference),
    /// An image in an OCI layout, with its optional name.
    Layout(Arc<Layout>, Option<LayoutRef>),
}

/// The opened source of a copy.
enum CopySource {
    Registry(Arc<Repository>),
    Layout(Arc<Layout>),
}

/// The opened destination of a copy.
enum CopyTarget {
    Registry(Arc<Repository>),
    Disk(Arc<ContentStore>),
}

/// The state of one copy operation.
struct Copier {
    from: CopySource,
    to: CopyTarget,
    /// The source repository path for cross-repository mounts, if source and destination are on the same registry.
    mount: Option<String>,
    done: BTreeSet<Digest>,
    /// Set if the destination is a node's store.
    protect: Option<Protect>,
}

/// Protects blobs from garbage collection before they are copied. It may block.
type Protect = Arc<dyn Fn(Vec<Digest>) + Send + Sync>;

/// Fetches the manifest or index `top` and everything that it references, for all platforms. The content is retained as
/// long as the returned leases are held.
#[cfg(feature = "store")]
pub(super) async fn fetch_all_platforms(
    from: &Arc<Repository>,
    store: &Arc<image::Store>,
    top: &Digest,
) -> Result<Vec<image::store::Lease>> {
    let document = from.manifest(&top.to_string()).await?;
    let to = CopyTarget::Disk(Arc::clone(store.content()));
    let (sender, leases) = std::sync::mpsc::channel();
    let store = Arc::clone(store);
    let protect: Protect = Arc::new(move |digests| drop(sender.send(store.lease(digests))));

    let mut copy = Copier {
        from: CopySource::Registry(Arc::clone(from)),
        to,
        mount: None,
        done: BTreeSet::new(),
        protect: Some(protect),
    };
    Box::pin(copy.copy_manifest(document, "", 0)).await?;
    Ok(leases.try_iter().collect())
}

impl Registries {
    /// Fetches the manifest of `image` from the node that `dialer` connects to, verifies it against the digest in
    /// `image`, and returns the image ID. Returns `None` for an index.
    ///
    /// # Errors
    /// Fails if the node does not return that manifest.
    pub async fn image_id(&self, dialer: &TunnelDialer, image: &Reference) -> Result<Option<Digest>> {
        let document = self
            .node_client(dialer, image)?
            .manifest(&tag_or_digest(image))
            .await
            .map_err(|error| error.for_pull(image))?;
        Ok(Manifest::parse("the manifest", &document.bytes).ok().map(|manifest| manifest.config.digest))
    }

    /// Copies the image `from` to `to`, with all platforms or only `platform`. Returns the descriptor of the copied
    /// manifest or index. On failure, the destination tag is unchanged.
    pub async fn copy(
        &self,
        from: &CopyEndpoint,
        to: &CopyEndpoint,
        platform: Option<&Platform>,
    ) -> Result<Descriptor> {
        let (source, mut document) = match from {
            CopyEndpoint::Registry(remote) | CopyEndpoint::Repository(remote) => {
                (CopySource::Registry(self.repository_client(remote)?), self.manifest(remote).await?)
            }
            CopyEndpoint::Node(dialer, image) => {
                let node = self.node_client(dialer, image)?;
                let document = node.manifest(&tag_or_digest(image)).await.map_err(|error| error.for_pull(image))?;
                (CopySource::Registry(node), document)
            }
            CopyEndpoint::Layout(layout, label) => {
                let side = CopySource::Layout(Arc::clone(layout));
                let image = layout.find(label.as_ref())?;
                let document = side.manifest(&image).await?;
                (side, document)
            }
        };

        document.descriptor.media_type = media_type("the manifest", &document)?;
        if let Some(platform) = platform {
            let what = from.reference().map_or_else(|| "the archive".to_owned(), Reference::familiar);
            document = source.select_platform(&what, document, platform).await?;
        }

        let descriptor = document.descriptor.clone();
        let (target, name) = match to {
            CopyEndpoint::Registry(remote) => {
                let name = remote.reference.clone().with_default_tag();
                (CopyTarget::Registry(self.repository_client(remote)?), tag(&name)?.to_owned())
            }
            CopyEndpoint::Repository(remote) => {
                (CopyTarget::Registry(self.repository_client(remote)?), descriptor.digest.to_string())
            }
            CopyEndpoint::Node(dialer, name) => {
                (CopyTarget::Registry(self.node_client(dialer, name)?), tag(name)?.to_owned())
            }
            CopyEndpoint::Layout(layout, _) => {
                (CopyTarget::Disk(Arc::clone(layout.content())), descriptor.digest.to_string())
            }
        };

        let ends = (from.reference(), to.reference());
        let mount = match (from.registry_reference(), to.registry_reference()) {
            (Some(from), Some(to)) if from.domain() == to.domain() => Some(from.path().to_owned()),
            _ => None,
        };
        let mut copy = Copier { from: source, to: target, mount, done: BTreeSet::new(), protect: None };
        Box::pin(copy.copy_manifest(document, &name, 0)).await.map_err(|error| match ends {
            (_, Some(to)) => error.for_push(to),
            (Some(from), None) => error.for_pull(from),
            (None, None) => error,
        })?;
        if let CopyEndpoint::Layout(layout, label) = to {
            layout.tag(descriptor.clone(), label.as_ref())?;
        }
        Ok(descriptor)
    }
}

impl CopyEndpoint {
    fn reference(&self) -> Option<&Reference> {
        if let CopyEndpoint::Node(_, image) = self { Some(image) } else { self.registry_reference() }
    }

    /// Returns the image reference if the endpoint is in a registry.
    fn registry_reference(&self) -> Option<&Reference> {
        match self {
            CopyEndpoint::Registry(remote) | CopyEndpoint::Repository(remote) => Some(&remote.reference),
            CopyEndpoint::Node(..) | CopyEndpoint::Layout(..) => None,
        }
    }
}

/// Runs disk I/O on `layout` on a blocking thread.
async fn on_disk<T: Send + 'static>(
    layout: &Arc<Layout>,
    work: impl FnOnce(&Layout) -> image_io::Result<T> + Send + 'static,
) -> Result<T> {
    let layout = Arc::clone(layout);
    blocking("copying an image", move || Ok(work(&layout)?)).await
}

impl CopySource {
    async fn manifest(&self, wanted: &Descriptor) -> Result<Document> {
        match self {
            CopySource::Registry(repository) => repository.manifest(&wanted.digest.to_string()).await,
            CopySource::Layout(layout) => {
                let descriptor = Descriptor { platform: None, annotations: None, ..wanted.clone() };
                let wanted = wanted.clone();
                let bytes = on_disk(layout, move |layout| layout.document(&wanted)).await?;
                Ok(Document { bytes, descriptor })
            }
        }
    }

    /// Follows indexes down to the manifest for `platform`.
    async fn select_platform(&self, what: &str, top: Document, platform: &Platform) -> Result<Document> {
        let mut document = top;
        for _ in 0..=NESTING_LIMIT {
            if !document.descriptor.is_index() {
                let manifest = Manifest::parse(what, &document.bytes)?;
                let config = match self {
                    CopySource::Registry(repository) => repository.document(&manifest.config).await?,
                    CopySource::Layout(layout) => {
                        on_disk(layout, move |layout| layout.document(&manifest.config)).await?
                    }
                };

                let image_platform = ImageConfig::parse(what, &config)?.platform();
                if platform.accepts(&image_platform) {
                    return Ok(document);
                }

                let wanted = platform.to_string();
                let available = vec![image_platform.to_string()];
                return Err(oci::Error::NoPlatform { image: what.to_owned(), wanted, available }.into());
            }

            let index = Index::parse(what, &document.bytes)?;
            document = self.manifest(index.pick(what, platform)?).await?;
            document.descriptor.media_type = media_type(what, &document)?;
        }

        let reason = format!("indexes are nested more than {NESTING_LIMIT} levels deep");
        Err(oci::Error::InvalidDocument { what: what.to_owned(), reason }.into())
    }

    /// Streams a blob from byte `offset` onwards.
    async fn read(&self, blob: &Descriptor, offset: u64) -> Result<Body> {
        let from = match self {
            CopySource::Registry(from) => from,
            CopySource::Layout(layout) => {
                let digest = blob.digest;
                let (file, _) = on_disk(layout, move |layout| layout.content().file(&digest)).await?;
                return Ok(file_range_body(file, offset, blob.size - offset));
            }
        };

        let chunks =
            futures::stream::try_unfold(ResumedBody::request(from, blob, offset).await?, |mut rest| async move {
                let chunk = rest.next().await.map_err(|error| io::Error::other(error.to_string()))?;
                Ok::<_, io::Error>(chunk.map(|chunk| (Frame::data(chunk), rest)))
            });
        Ok(StreamBody::new(chunks).boxed_unsync())
    }
}

impl Copier {
    /// Copies everything that a manifest or index references, and then the document itself.
    async fn copy_manifest(&mut self, document: Document, name: &str, depth: usize) -> Result<()> {
        let what = format!("manifest {}", document.descriptor.digest);
        if depth > NESTING_LIMIT {
            let reason = format!("indexes are nested more than {NESTING_LIMIT} levels deep");
            return Err(oci::Error::InvalidDocument { what, reason }.into());
        }

        let references: References = parse_json(&what, &document.bytes)?;
        if let Some(protect) = self.protect.clone() {
            let blobs = references.blobs().map(|blob| blob.digest);
            let digests: Vec<Digest> = blobs.chain([document.descriptor.digest]).collect();
            let lease = move || {
                protect(digests);
                Ok(())
            };
            blocking("acquiring a lease", lease).await?;
        }

        for blob in references.blobs() {
            if self.done.insert(blob.digest) {
                self.blob(blob).await?;
            }
        }

        for manifest in references.manifests {
            if self.done.insert(manifest.digest) {
                let child = self.from.manifest(&manifest).await?;
                Box::pin(self.copy_manifest(child, &manifest.digest.to_string(), depth + 1)).await?;
            }
        }

        match &self.to {
            CopyTarget::Registry(to) => to.put_manifest(name, &document).await,
            CopyTarget::Disk(to) => {
                let to = Arc::clone(to);
                blocking("copying an image", move || Ok(to.put(&document.bytes).map(drop)?)).await
            }
        }
    }

    async fn blob(&self, blob: &Descriptor) -> Result<()> {
        match (&self.from, &self.to) {
            (_, CopyTarget::Registry(to)) => self.upload(to, blob).await,
            (_, CopyTarget::Disk(to)) if to.contains(&blob.digest) => Ok(()),
            (CopySource::Registry(from), CopyTarget::Disk(to)) => transfer::download_blob(from, to, blob).await,
            (CopySource::Layout(from), CopyTarget::Disk(to)) => {
                let to = Arc::clone(to);
                let digest = blob.digest;
                let size = blob.size;
                on_disk(from, move |from| to.put_expected(from.content().file(&digest)?.0, &digest, size)).await
            }
        }
    }

    async fn upload(&self, to: &Repository, blob: &Descriptor) -> Result<()> {
        if to.has_blob(&blob.digest).await? {
            return Ok(());
        }

        let mut upload = BlobUpload::new(to, blob);
        if upload.mount(self.mount.clone()).await.is_some() {
            return Ok(());
        }

        while let Some((url, offset)) = upload.resume_point().await? {
            let Err(error) = self.send(to, blob, &url, offset).await else { return Ok(()) };
            if !upload.record_failure(url, offset, &error) {
                wait_before_retry(upload.failures, to.blob_attempts(), error).await?;
            }
        }
        Ok(())
    }

    async fn send(&self, to: &Repository, blob: &Descriptor, url: &Url, offset: u64) -> Result<()> {
        let sent = Arc::new(AtomicU64::new(offset));
        let counter = Arc::clone(&sent);
        let body = self.from.read(blob, offset).await?.map_frame(move |frame| {
            counter.fetch_add(frame.data_ref().map_or(0, |chunk| chunk.len() as u64), Ordering::Relaxed);
            frame
        });

        // The registry verifies the received content against the digest.
        let put = to.put_blob(url, blob, offset, body.boxed_unsync());
        tokio::select! {
            result = put => result,
            error = watch_for_stall(to, (&sent, blob.size), &|_| ()) => Err(error),
        }
    }
}
