//! Copies images unchanged between registries, nodes, and OCI layouts in directories or archives. Nothing is unpacked.
//! Between registries and nodes, blobs are streamed through memory.

use std::collections::BTreeSet;
use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use http_body_util::{BodyExt, StreamBody};
use hyper::body::Frame;
use url::Url;

use super::choose::media_type;
use super::client::{Document, Repository};
use super::http::{Body, Http};
use super::proxy::Way;
use super::pull::blocking;
use super::push::stalled;
use super::rest::Rest;
use super::retry::pause;
use super::serve::answer::part_of;
use super::upload::Uploading;
use super::{Credentials, Error, Registries, Result, transfer};
use crate::content::ContentStore;
use crate::digest::Digest;
use crate::layout::{Label, Layout};
use crate::manifest::{Descriptor, Holds, ImageConfig, Index, Manifest, NESTING_LIMIT, Platform, parse_json};
use crate::reference::{CLUSTER_DOMAIN, Reference};
use crate::store::{Lease, Store};

/// An image reference with the credentials for its registry.
#[derive(Clone, Debug)]
pub struct Place {
    pub reference: Reference,
    pub credentials: Option<Credentials>,
}

/// The source or destination of an image copy.
#[derive(Clone)]
pub enum End {
    /// An image in a registry.
    Registry(Place),
    /// A repository in a registry. The image is pushed by digest only, without a tag.
    Repository(Place),
    /// An image on the node that the dialer connects to.
    Node(Way, Reference),
    /// An image in an OCI layout, with its optional name.
    Layout(Arc<Layout>, Option<Label>),
}

/// The opened source of a copy.
enum Side {
    Registry(Arc<Repository>),
    Layout(Arc<Layout>),
}

/// The opened destination of a copy.
enum Target {
    Registry(Arc<Repository>),
    Disk(Arc<ContentStore>),
}

/// The state of one copy operation.
struct Copy {
    from: Side,
    to: Target,
    /// The source repository path for cross-repository mounts, if source and destination are on the same registry.
    mount: Option<String>,
    done: BTreeSet<Digest>,
    /// If the destination is a node's store: that store, and the leases that protect the copied content from garbage
    /// collection.
    leases: Option<(Arc<Store>, Vec<Lease>)>,
}

/// Fetches the manifest or index `top` and everything that it references, for all platforms. The content is retained as
/// long as the returned leases are held.
pub(super) async fn gather(from: &Arc<Repository>, store: &Arc<Store>, top: &Digest) -> Result<Vec<Lease>> {
    let document = from.manifest(&top.to_string()).await?;
    let to = Target::Disk(Arc::clone(store.content()));
    let leases = Some((Arc::clone(store), Vec::new()));
    let mut copy = Copy { from: Side::Registry(Arc::clone(from)), to, mount: None, done: BTreeSet::new(), leases };
    Box::pin(copy.tree(document, "", 0)).await?;
    Ok(copy.leases.map(|(_, leases)| leases).unwrap_or_default())
}

/// Returns the digest of `name` or, if it has none, its tag.
fn wanted(name: &Reference) -> String {
    name.digest().map_or_else(|| name.tag().unwrap_or_default().to_owned(), ToString::to_string)
}

impl Registries {
    /// Fetches the manifest or index of `place` from its registry.
    pub async fn manifest(&self, place: &Place) -> Result<Document> {
        let name = place.reference.clone().with_default_tag();
        self.single(place)?.manifest(&wanted(&name)).await.map_err(|error| error.of_pull(&name))
    }

    /// Returns the ID of the image whose manifest has the digest of `image`, as read from the node that `way` connects
    /// to. The manifest is verified against that digest. Returns `None` for an index.
    ///
    /// # Errors
    /// Fails if the node does not return that manifest.
    pub async fn image_id(&self, way: &Way, image: &Reference) -> Result<Option<Digest>> {
        let document = self.node(way, image)?.manifest(&wanted(image)).await.map_err(|error| error.of_pull(image))?;
        Ok(Manifest::parse("the manifest", &document.bytes).ok().map(|manifest| manifest.config.digest))
    }

    /// Downloads and verifies a small blob, such as an image config, from the repository of `place`.
    pub async fn document(&self, place: &Place, descriptor: &Descriptor) -> Result<Vec<u8>> {
        let document = self.single(place)?.document(descriptor).await;
        document.map_err(|error| error.of_pull(&place.reference))
    }

    /// Pushes `document` under the tag of `place`, or untagged if `place` has the document's digest. The content that
    /// it references must already be in the repository.
    pub async fn put_manifest(&self, place: &Place, document: &Document) -> Result<()> {
        let name = place.reference.clone().with_default_tag();
        let digest = name.digest().filter(|digest| **digest == document.descriptor.digest);
        let tag = digest.map_or_else(|| tag(&name).map(str::to_owned), |digest| Ok(digest.to_string()))?;
        let put = self.single(place)?.put_manifest(&tag, document).await;
        put.map_err(|error| error.of_push(&name))
    }

    /// Copies the image `from` to `to`, with all platforms or only `platform`. Returns the descriptor of the copied
    /// manifest or index. On failure, the destination tag is unchanged.
    pub async fn copy(&self, from: &End, to: &End, platform: Option<&Platform>) -> Result<Descriptor> {
        let (source, mut document) = match from {
            End::Registry(place) | End::Repository(place) => {
                (Side::Registry(self.single(place)?), self.manifest(place).await?)
            }
            End::Node(way, image) => {
                let node = self.node(way, image)?;
                let document = node.manifest(&wanted(image)).await.map_err(|error| error.of_pull(image))?;
                (Side::Registry(node), document)
            }
            End::Layout(layout, label) => {
                let (side, image) = (Side::Layout(Arc::clone(layout)), layout.find(label.as_ref())?);
                let document = side.manifest(&image).await?;
                (side, document)
            }
        };
        document.descriptor.media_type = media_type("the manifest", &document)?;
        if let Some(platform) = platform {
            let what = from.reference().map_or_else(|| "the archive".to_owned(), Reference::familiar);
            document = source.of_platform(&what, document, platform).await?;
        }
        let descriptor = document.descriptor.clone();
        let (target, name) = match to {
            End::Registry(place) => {
                let name = place.reference.clone().with_default_tag();
                (Target::Registry(self.single(place)?), tag(&name)?.to_owned())
            }
            End::Repository(place) => (Target::Registry(self.single(place)?), descriptor.digest.to_string()),
            End::Node(way, name) => (Target::Registry(self.node(way, name)?), tag(name)?.to_owned()),
            End::Layout(layout, _) => (Target::Disk(Arc::clone(layout.content())), descriptor.digest.to_string()),
        };
        let ends = (from.reference(), to.reference());
        let mount = match (from.place(), to.place()) {
            (Some(from), Some(to)) if from.domain() == to.domain() => Some(from.path().to_owned()),
            _ => None,
        };
        let mut copy = Copy { from: source, to: target, mount, done: BTreeSet::new(), leases: None };
        Box::pin(copy.tree(document, &name, 0)).await.map_err(|error| match ends {
            (_, Some(to)) => error.of_push(to),
            (Some(from), None) => error.of_pull(from),
            (None, None) => error,
        })?;
        if let End::Layout(layout, label) = to {
            layout.name(descriptor.clone(), label.as_ref())?;
        }
        Ok(descriptor)
    }

    pub(super) fn single(&self, place: &Place) -> Result<Arc<Repository>> {
        if let Some(way) = self.cluster.as_ref().filter(|_| place.reference.domain() == CLUSTER_DOMAIN) {
            return self.node(way, &place.reference);
        }
        let repositories = self.repositories(&place.reference, place.credentials.as_ref())?;
        // Mirrors are used only for pulling complete images.
        repositories.into_iter().next_back().ok_or(Error::Thread("looking for a registry"))
    }

    /// Returns a client for the repository of `image` on another node.
    pub(super) fn node(&self, way: &Way, image: &Reference) -> Result<Arc<Repository>> {
        let http = Http::by_way(Arc::clone(&self.settings), Arc::clone(way));
        let base = Url::parse("http://node/").map_err(|_| Error::Thread("looking for a node"))?;
        Ok(Arc::new(Repository::of_node(Arc::new(http), base, image.clone())))
    }
}

fn tag(name: &Reference) -> Result<&str> {
    let reason = "cannot push to a digest: specify a tag";
    name.tag().filter(|_| name.digest().is_none()).ok_or_else(|| Error::Setting { text: name.familiar(), reason })
}

impl End {
    fn reference(&self) -> Option<&Reference> {
        if let End::Node(_, image) = self { Some(image) } else { self.place() }
    }

    /// Returns the image reference if the endpoint is in a registry.
    fn place(&self) -> Option<&Reference> {
        match self {
            End::Registry(place) | End::Repository(place) => Some(&place.reference),
            End::Node(..) | End::Layout(..) => None,
        }
    }
}

/// Runs disk I/O on `layout` on a blocking thread.
async fn on_disk<T: Send + 'static>(
    layout: &Arc<Layout>,
    work: impl FnOnce(&Layout) -> crate::Result<T> + Send + 'static,
) -> Result<T> {
    let layout = Arc::clone(layout);
    blocking("copying an image", move || Ok(work(&layout)?)).await
}

impl Side {
    async fn manifest(&self, wanted: &Descriptor) -> Result<Document> {
        match self {
            Side::Registry(repository) => repository.manifest(&wanted.digest.to_string()).await,
            Side::Layout(layout) => {
                let descriptor = Descriptor { platform: None, annotations: None, ..wanted.clone() };
                let wanted = wanted.clone();
                let bytes = on_disk(layout, move |layout| layout.document(&wanted)).await?;
                Ok(Document { bytes, descriptor })
            }
        }
    }

    /// Follows indexes down to the manifest for `platform`.
    async fn of_platform(&self, what: &str, top: Document, platform: &Platform) -> Result<Document> {
        let mut document = top;
        for _ in 0..=NESTING_LIMIT {
            if !document.descriptor.is_index() {
                let manifest = Manifest::parse(what, &document.bytes)?;
                let config = match self {
                    Side::Registry(repository) => repository.document(&manifest.config).await?,
                    Side::Layout(layout) => on_disk(layout, move |layout| layout.document(&manifest.config)).await?,
                };
                let own = ImageConfig::parse(what, &config)?.platform();
                if platform.runs(&own) {
                    return Ok(document);
                }
                let (wanted, available) = (platform.to_string(), vec![own.to_string()]);
                return Err(crate::Error::NoPlatform { image: what.to_owned(), wanted, available }.into());
            }
            let index = Index::parse(what, &document.bytes)?;
            document = self.manifest(index.pick(what, platform)?).await?;
            document.descriptor.media_type = media_type(what, &document)?;
        }
        let reason = format!("indexes are nested more than {NESTING_LIMIT} levels deep");
        Err(crate::Error::InvalidDocument { what: what.to_owned(), reason }.into())
    }

    /// Streams a blob from byte `offset` onwards.
    async fn read(&self, blob: &Descriptor, offset: u64) -> Result<Body> {
        let from = match self {
            Side::Registry(from) => from,
            Side::Layout(layout) => {
                let digest = blob.digest;
                let (file, _) = on_disk(layout, move |layout| layout.content().file(&digest)).await?;
                return Ok(part_of(file, offset, blob.size - offset));
            }
        };
        let pieces = futures::stream::try_unfold(Rest::of(from, blob, offset).await?, |mut rest| async move {
            let piece = rest.next().await.map_err(|error| io::Error::other(error.to_string()))?;
            Ok::<_, io::Error>(piece.map(|piece| (Frame::data(piece), rest)))
        });
        Ok(StreamBody::new(pieces).boxed_unsync())
    }
}

impl Copy {
    /// Copies everything that a manifest or index references, and then the document itself.
    async fn tree(&mut self, document: Document, name: &str, depth: usize) -> Result<()> {
        let what = format!("manifest {}", document.descriptor.digest);
        if depth > NESTING_LIMIT {
            let reason = format!("indexes are nested more than {NESTING_LIMIT} levels deep");
            return Err(crate::Error::InvalidDocument { what, reason }.into());
        }
        let holds: Holds = parse_json(&what, &document.bytes)?;
        if let Some((store, leases)) = &mut self.leases {
            let (store, blobs) = (Arc::clone(store), holds.blobs().map(|blob| blob.digest));
            let digests: Vec<Digest> = blobs.chain([document.descriptor.digest]).collect();
            leases.push(blocking("acquiring a lease", move || Ok(store.lease(digests))).await?);
        }
        for blob in holds.blobs() {
            if self.done.insert(blob.digest) {
                self.blob(blob).await?;
            }
        }
        for manifest in holds.manifests {
            if self.done.insert(manifest.digest) {
                let child = self.from.manifest(&manifest).await?;
                Box::pin(self.tree(child, &manifest.digest.to_string(), depth + 1)).await?;
            }
        }
        match &self.to {
            Target::Registry(to) => to.put_manifest(name, &document).await,
            Target::Disk(to) => {
                let to = Arc::clone(to);
                blocking("copying an image", move || Ok(to.put(&document.bytes).map(drop)?)).await
            }
        }
    }

    async fn blob(&self, blob: &Descriptor) -> Result<()> {
        match (&self.from, &self.to) {
            (_, Target::Registry(to)) => self.upload(to, blob).await,
            (_, Target::Disk(to)) if to.contains(&blob.digest) => Ok(()),
            (Side::Registry(from), Target::Disk(to)) => transfer::keep(from, to, blob).await,
            (Side::Layout(from), Target::Disk(to)) => {
                let (to, digest, size) = (Arc::clone(to), blob.digest, blob.size);
                on_disk(from, move |from| to.put_expected(from.content().file(&digest)?.0, &digest, size)).await
            }
        }
    }

    async fn upload(&self, to: &Repository, blob: &Descriptor) -> Result<()> {
        if to.has_blob(&blob.digest).await? {
            return Ok(());
        }
        let mut upload = Uploading::new(to, blob);
        if upload.mount(self.mount.clone()).await.is_some() {
            return Ok(());
        }
        while let Some((url, offset)) = upload.place().await? {
            let Err(error) = self.send(to, blob, &url, offset).await else { return Ok(()) };
            if !upload.failed(url, offset, &error) {
                pause(upload.failures, error).await?;
            }
        }
        Ok(())
    }

    async fn send(&self, to: &Repository, blob: &Descriptor, url: &Url, offset: u64) -> Result<()> {
        let sent = Arc::new(AtomicU64::new(offset));
        let counter = Arc::clone(&sent);
        let body = self.from.read(blob, offset).await?.map_frame(move |frame| {
            counter.fetch_add(frame.data_ref().map_or(0, |piece| piece.len() as u64), Ordering::Relaxed);
            frame
        });
        // The registry verifies the received content against the digest.
        let put = to.put_blob(url, blob, offset, body.boxed_unsync());
        tokio::select! {
            result = put => result,
            error = stalled(to, (&sent, blob.size), &|_| ()) => Err(error),
        }
    }
}
