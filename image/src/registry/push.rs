//! Image push: uploads the blobs that the registry is missing in parallel, then the manifest.

use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use futures::stream::{FuturesUnordered, StreamExt, TryStreamExt};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Bytes, Frame};
use tokio::sync::mpsc;
use url::Url;

use super::client::{Document, Repository};
use super::event::{Done, Event, LayerState, Reporter};
use super::pull::blocking;
use super::serve::answer::media_type;
use super::upload::Uploading;
use super::{Credentials, Error, Registries, Result, http, retry};
use crate::digest::Digest;
use crate::manifest::{Descriptor, Index, MEDIA_INDEX, Platform};
use crate::reference::Reference;
use crate::store::{Lease, Part, Store};

/// Size in bytes of one chunk of the request body.
const PIECE: usize = 128 << 10;
/// Maximum number of chunks buffered between the disk and the network.
const AHEAD: usize = 8;
/// Interval between checks of upload progress.
const LOOK: Duration = Duration::from_millis(100);
/// Assumed rate, in bytes per second, at which a slow registry stores an uploaded blob.
const STORED: u64 = 1 << 20;
/// Maximum number of source repositories to try for a cross-repository blob mount.
const MOUNTS_MAX: usize = 3;

/// Parameters of an image push.
#[derive(Clone, Debug)]
pub struct PushRequest {
    /// The name of a local image. The tag defaults to `latest`.
    pub reference: Reference,
    /// Whether to push all local tags of the repository instead of a single tag.
    pub all_tags: bool,
    /// If set, the platform that the image must match.
    pub platform: Option<Platform>,
    /// Image IDs, one per platform. If not empty, an index of these images is pushed instead of the local image that
    /// `reference` resolves to.
    pub images: Vec<Digest>,
    /// Credentials for the registry.
    pub credentials: Option<Credentials>,
}

/// The context shared by the steps of a push.
struct Push<'a> {
    registries: &'a Registries,
    repository: Arc<Repository>,
    store: &'a Arc<Store>,
    reporter: &'a Reporter,
    reference: &'a Reference,
}

impl Registries {
    /// Pushes an image, or every tag of a repository, and reports progress to `reporter`.
    ///
    /// # Errors
    /// The error message is meant for the user. If the push of a tag fails, that tag is left unchanged in the registry.
    pub async fn push(&self, store: &Arc<Store>, request: PushRequest, reporter: &Reporter) -> Result<()> {
        let PushRequest { reference, all_tags, platform, images, credentials } = request;
        if reference.digest().is_some() {
            let (text, reason) = (reference.familiar(), "cannot push a digest reference: name a tag");
            return Err(Error::Setting { text, reason });
        }
        let tags =
            if all_tags { store.tags_of(&reference) } else { vec![reference.clone().with_default_tag().to_string()] };
        let found = tags.iter().all(|tag| store.meaning(tag).is_some());
        if tags.is_empty() || !found {
            let name = if all_tags { reference } else { reference.with_default_tag() };
            return Err(Error::NotHere(name.familiar()));
        }
        if let Some(platform) = &platform {
            tags.iter().try_for_each(|tag| store.check_platform(tag, platform))?;
        }
        let message = format!("The push refers to repository [{}]", reference.name());
        reporter.tell(Event::Message(message)).await;
        // Mirrors are only used for pulls, so take the last entry: the registry itself.
        let repository = self.repositories(&reference, credentials.as_ref())?.pop();
        let repository = repository.ok_or(Error::Thread("looking for a registry"))?;
        for tag in tags {
            let repository = Arc::clone(&repository);
            let push = Push { registries: self, repository, store, reporter, reference: &reference };
            let several = if platform.is_none() { store.index_of(&tag) } else { None };
            let pushed = match (images.as_slice(), several) {
                ([], None) => push.run(&tag).await,
                ([], Some(top)) => push.whole(&tag, top).await,
                (images, _) => push.index(&tag, images).await,
            };
            pushed.map_err(|error| error.of_push(&reference))?;
        }
        Ok(())
    }
}

impl Push<'_> {
    async fn run(&self, tag: &str) -> Result<()> {
        let (id, document, _lease) = self.content(tag).await?;
        self.name(tag, document, id).await
    }

    /// Pushes each image by digest, then pushes an index of those images under `tag`.
    async fn index(&self, tag: &str, images: &[Digest]) -> Result<()> {
        let (mut listed, mut leases) = (Vec::new(), Vec::new());
        for id in images {
            let (_, document, lease) = self.content(&id.to_string()).await?;
            self.repository.put_manifest(&document.descriptor.digest.to_string(), &document).await?;
            listed.push(document.descriptor);
            leases.push(lease);
        }
        let bytes = Index::write(&listed)?;
        let (store, text, kept) = (Arc::clone(self.store), tag.to_owned(), bytes.clone());
        // Store the index, as a pull does, so that nodes of other architectures can resolve the name.
        let keep = move || {
            let digest = Digest::of(&kept);
            let lease = store.lease([digest]);
            store.keep_document(&kept)?;
            Ok((digest, lease, store.meaning(&text)))
        };
        let (digest, _lease, own) = blocking("storing an index", keep).await?;
        let descriptor = Descriptor::new(MEDIA_INDEX, digest, bytes.len() as u64);
        self.name(tag, Document { bytes, descriptor }, own.unwrap_or(digest)).await
    }

    /// Pushes a locally stored index unchanged, together with the images of all its platforms.
    async fn whole(&self, tag: &str, top: Digest) -> Result<()> {
        let (store, text) = (Arc::clone(self.store), tag.to_owned());
        let (mut parts, id, _lease) = blocking("looking up an image", move || {
            let parts = store.parts(&top)?;
            let lease = store.lease(parts.iter().flat_map(Part::digests));
            Ok((parts, store.get(&text)?.id, lease))
        })
        .await?;
        let document = |bytes: Vec<u8>, digest| {
            let descriptor = Descriptor::new(&media_type(&bytes), digest, bytes.len() as u64);
            Document { bytes, descriptor }
        };
        let last = parts.pop().ok_or(Error::Thread("looking up an image"))?;
        for Part { digest, bytes, holds } in parts {
            self.blobs(&holds.layers, holds.config.as_ref()).await?;
            self.repository.put_manifest(&digest.to_string(), &document(bytes, digest)).await?;
        }
        self.name(tag, document(last.bytes, top), id).await
    }

    /// Uploads the manifest or index under `tag`, and records its digest for the local image `id`. The registry must
    /// already have everything that the document references.
    async fn name(&self, tag: &str, document: Document, id: Digest) -> Result<()> {
        let name = tag.rsplit(':').next().unwrap_or_default();
        let (digest, size) = (document.descriptor.digest, document.descriptor.size);
        self.repository.put_manifest(name, &document).await?;
        let (store, reference) = (Arc::clone(self.store), self.reference.clone());
        blocking("recording a digest", move || Ok(store.note_digest(&reference, digest, &id)?)).await?;
        let done = Done { reference: tag.to_owned(), digest, changed: true, id, size };
        self.reporter.tell(Event::Done(done)).await;
        Ok(())
    }

    /// Uploads the blobs of an image that the registry is missing. Returns the image ID, the manifest (not uploaded
    /// yet), and a lease that protects the image's content from garbage collection.
    async fn content(&self, text: &str) -> Result<(Digest, Document, Lease)> {
        let (store, text) = (Arc::clone(self.store), text.to_owned());
        let compress = move || {
            let (image, ..) = store.with_manifest(&text)?;
            store.compress(&image.id)?;
            Ok(store.with_manifest(&text)?)
        };
        let (image, descriptor, bytes) = blocking("compressing an image", compress).await?;
        let blobs: Vec<Digest> = image.manifest.layers.iter().map(|layer| layer.digest).collect();
        let held: Vec<Digest> = blobs.iter().copied().chain([image.id, descriptor.digest]).collect();
        let store = Arc::clone(self.store);
        // Lease the content so that it survives until the push is done, even if the image is removed meanwhile.
        let lease = blocking("acquiring a lease", move || Ok(store.lease(held))).await?;
        self.blobs(&image.manifest.layers, Some(&image.manifest.config)).await?;
        let descriptor = Descriptor { platform: Some(image.config.platform()), ..descriptor };
        Ok((image.id, Document { bytes, descriptor }, lease))
    }

    /// Uploads the layers and the config of a manifest, skipping those that the registry already has.
    async fn blobs(&self, layers: &[Descriptor], config: Option<&Descriptor>) -> Result<()> {
        for layer in layers {
            self.reporter.layer(layer.digest, LayerState::Preparing, layer.size).await;
        }
        let mut distinct: Vec<&Descriptor> = layers.iter().collect();
        distinct.sort_by_key(|layer| layer.digest);
        distinct.dedup_by_key(|layer| layer.digest);
        let uploads: FuturesUnordered<_> = distinct.into_iter().map(|layer| self.layer(layer)).collect();
        uploads.try_collect::<()>().await?;
        match config {
            Some(config) if !self.repository.has_blob(&config.digest).await? => {
                self.upload(Uploading::new(&self.repository, config), |_| ()).await
            }
            _ => Ok(()),
        }
    }

    async fn layer(&self, layer: &Descriptor) -> Result<()> {
        // The semaphore is never closed.
        let _slot = self.registries.uploads.acquire().await;
        let (digest, size) = (layer.digest, layer.size);
        if self.repository.has_blob(&digest).await? {
            self.reporter.layer(digest, LayerState::Exists, size).await;
            return Ok(());
        }
        let mut upload = Uploading::new(&self.repository, layer);
        if let Some(from) = upload.mount(self.elsewhere(layer).await?).await {
            let (state, detail) = (LayerState::Mounted, Some(from));
            self.reporter.tell(Event::Layer { digest, state, current: size, total: size, detail }).await;
            return Ok(());
        }
        self.upload(upload, |sent| self.reporter.bytes(digest, LayerState::Pushing, sent, size)).await?;
        self.reporter.layer(digest, LayerState::Pushed, size).await;
        Ok(())
    }

    /// Returns other repositories in the same registry from which the layer may be mountable.
    async fn elsewhere(&self, layer: &Descriptor) -> Result<Vec<String>> {
        let (store, reference, digest) = (Arc::clone(self.store), self.reference.clone(), layer.digest);
        let looked = blocking("looking for a layer's repositories", move || {
            Ok(store.repositories_with(reference.domain(), &digest, reference.path()))
        });
        let mut found = looked.await?;
        found.truncate(MOUNTS_MAX);
        Ok(found)
    }

    /// Uploads a blob. After a connection failure, resumes from the offset that the registry has received, if the
    /// registry reports it.
    async fn upload(&self, mut upload: Uploading<'_>, tell: impl Fn(u64)) -> Result<()> {
        let blob = upload.blob;
        // Starting the upload has its own retries, so an error here is final.
        while let Some((url, offset)) = upload.place().await? {
            let Err(error) = self.send(blob, &url, offset, &tell).await else { return Ok(()) };
            if upload.failed(url, offset, &error) {
                continue;
            }
            if let Some(wait) = retry::outlook(upload.failures, &error) {
                let detail = Some(format!("{error}; retrying in {} s", wait.as_secs_f64().ceil()));
                let (digest, state, total) = (blob.digest, LayerState::Retrying, blob.size);
                self.reporter.tell(Event::Layer { digest, state, current: 0, total, detail }).await;
            }
            retry::pause(upload.failures, error).await?;
        }
        Ok(())
    }

    async fn send(&self, blob: &Descriptor, to: &Url, offset: u64, tell: &impl Fn(u64)) -> Result<()> {
        let (sender, receiver) = mpsc::channel::<Result<Bytes, std::io::Error>>(AHEAD);
        let (store, read) = (Arc::clone(self.store), blob.clone());
        let reading = tokio::task::spawn_blocking(move || pieces(&store, &read, offset, &sender));
        let sent = Arc::new(AtomicU64::new(offset));
        let counter = Arc::clone(&sent);
        let body = received(receiver).map(move |piece| {
            let piece = piece?;
            counter.fetch_add(piece.len() as u64, Ordering::Relaxed);
            Ok(Frame::data(piece))
        });
        let put = self.repository.put_blob(to, blob, offset, StreamBody::new(body).boxed_unsync());
        let watch = stalled(&self.repository, (&sent, blob.size), tell);
        let result = tokio::select! {
            result = put => result,
            error = watch => Err(error),
        };
        let read = reading.await.map_err(|_| Error::Thread("reading a layer"))?;
        // A read error is the root cause of the failed request, so report it first.
        read?;
        result
    }
}

/// Returns how long an upload may make no progress after `sent` of `size` bytes. Once all bytes are sent, the timeout
/// is longer, because the registry stores the blob before it responds.
fn patience(usual: Duration, sent: u64, size: u64) -> Duration {
    if sent < size { usual } else { usual + Duration::from_secs(size / STORED) }
}

/// Reports the progress of an upload of `size` bytes. Completes with an error once nothing has been sent for longer
/// than the stall timeout.
pub(super) async fn stalled(repository: &Repository, (sent, size): (&AtomicU64, u64), tell: &impl Fn(u64)) -> Error {
    let (mut last, mut since) = (0, tokio::time::Instant::now());
    loop {
        tokio::time::sleep(LOOK).await;
        let now = sent.load(Ordering::Relaxed);
        let patience = patience(repository.http().settings().patience, now, size);
        if now != last {
            (last, since) = (now, tokio::time::Instant::now());
            tell(now);
        } else if since.elapsed() > patience {
            let (host, what) = (repository.host(), "the upload".to_owned());
            return Error::Broken { host, what, reason: http::silence(patience) };
        }
    }
}

/// Reads a blob from byte `offset` and sends it to `sender` in chunks. Stops early if the request has ended.
fn pieces(
    store: &Store,
    blob: &Descriptor,
    offset: u64,
    sender: &mpsc::Sender<Result<Bytes, std::io::Error>>,
) -> Result<()> {
    let failed = |error| Error::from(crate::Error::io("read", format!("blob {}", blob.digest), error));
    let mut content = store.blob_reader(blob)?;
    // The skipped bytes must still be read, because the reader verifies the digest.
    std::io::copy(&mut content.by_ref().take(offset), &mut std::io::sink()).map_err(failed)?;
    loop {
        let mut piece = vec![0; PIECE];
        let count = match content.read(&mut piece) {
            Ok(0) => return Ok(()),
            Ok(count) => count,
            Err(error) => {
                let _ = sender.blocking_send(Err(std::io::Error::other("cannot read the blob")));
                return Err(failed(error));
            }
        };
        piece.truncate(count);
        if sender.blocking_send(Ok(piece.into())).is_err() {
            return Ok(());
        }
    }
}

/// Converts a channel receiver into a stream.
fn received<T>(receiver: mpsc::Receiver<T>) -> impl futures::Stream<Item = T> {
    futures::stream::unfold(receiver, |mut receiver| async { receiver.recv().await.map(|item| (item, receiver)) })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_registry_may_take_its_time_to_store_what_it_has() {
        let (usual, large) = (Duration::from_secs(30), 600 << 20);
        assert_eq!(patience(usual, large - 1, large), usual);
        assert_eq!(patience(usual, large, large), usual + Duration::from_secs(600));
        assert_eq!(patience(usual, 1000, 1000), usual);
    }
}
