//! Image push: uploads the blobs that the registry is missing in parallel, then the manifest.

use std::io::Read;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use futures::stream::{FuturesUnordered, StreamExt, TryStreamExt};
use http_body_util::{BodyExt, StreamBody};
use hyper::body::{Bytes, Frame};
use image::store::{Lease, ManifestNode, Store};
use oci::Digest;
use oci::manifest::{Annotations, Descriptor, Index, Platform};
use oci::reference::Reference;
use tokio::sync::mpsc;
use url::Url;

use super::progress::{Event, LayerState, Reporter, TransferResult};
use super::repository::{Document, Repository};
use super::upload::{BlobUpload, watch_for_stall};
use super::{Credentials, Error, Registries, Requester, Result, blocking, retry, schema2};

/// Size in bytes of one chunk of the request body.
const CHUNK_SIZE: usize = 128 << 10;
/// Maximum number of chunks buffered between the disk and the network.
const BUFFERED_CHUNKS: usize = 8;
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
    /// Image IDs, one per platform. If not empty, the image or an index of the images is pushed, and `reference` does
    /// not need to be a local name.
    pub images: Vec<Digest>,
    /// Credentials for the registry.
    pub credentials: Option<Credentials>,
    pub options: PushOptions,
}

/// The parameters that only the push of a build's result has.
#[derive(Clone, Debug, Default)]
pub struct PushOptions {
    /// The annotations of the pushed manifests and index. The local image does not get them.
    pub annotations: Annotations,
    /// Whether to leave the repository's tags unchanged.
    pub by_digest: bool,
}

/// The context shared by the steps of a push.
struct Push<'a> {
    registries: &'a Registries,
    repository: Arc<Repository>,
    store: &'a Arc<Store>,
    reporter: &'a Reporter,
    reference: &'a Reference,
    options: &'a PushOptions,
}

impl Registries {
    /// Pushes an image, or every tag of a repository, and reports progress to `reporter`.
    ///
    /// # Errors
    /// The error message is meant for the user. If the push of a tag fails, that tag is left unchanged in the registry.
    pub async fn push(&self, store: &Arc<Store>, request: PushRequest, reporter: &Reporter) -> Result<()> {
        let PushRequest { reference, all_tags, platform, images, credentials, options } = request;
        if reference.digest().is_some() {
            let text = reference.familiar();
            let reason = "cannot push a digest reference: name a tag";
            return Err(Error::InvalidSetting { text, reason });
        }

        let tags =
            if all_tags { store.tags_of(&reference) } else { vec![reference.clone().with_default_tag().to_string()] };
        let found = !images.is_empty() || tags.iter().all(|tag| store.resolve(tag).is_some());
        if tags.is_empty() || !found {
            let name = if all_tags { reference } else { reference.with_default_tag() };
            return Err(Error::NoLocalImage(name.familiar()));
        }

        if let Some(platform) = &platform {
            let sources = if images.is_empty() { tags.clone() } else { images.iter().map(Digest::to_string).collect() };
            sources.iter().try_for_each(|source| store.check_platform(source, platform))?;
        }

        let message = format!("The push refers to repository [{}]", reference.name());
        reporter.emit(Event::Message(message)).await;
        // Mirrors are only used for pulls, so take the last entry: the registry itself.
        let repository = self.repositories(&reference, credentials.as_ref())?.pop();
        let repository = repository.ok_or(Error::Internal("looking for a registry"))?;

        for tag in tags {
            let repository = Arc::clone(&repository);
            let push = Push { registries: self, repository, store, reporter, reference: &reference, options: &options };
            let index_digest = if platform.is_none() { store.index_digest(&tag) } else { None };
            let pushed = match (images.as_slice(), index_digest) {
                ([], None) => push.push_image(&tag, &tag).await,
                ([], Some(root)) => push.push_stored_index(&tag, root).await,
                ([id], _) => push.push_image(&tag, &id.to_string()).await,
                (images, _) => push.push_new_index(&tag, images).await,
            };
            pushed.map_err(|error| error.for_push(&reference))?;
        }
        Ok(())
    }
}

impl Push<'_> {
    async fn push_image(&self, tag: &str, source: &str) -> Result<()> {
        let (id, document, _lease) = self.push_content(source).await?;
        self.push_tag(tag, vec![document], id).await
    }

    /// Pushes each image by digest, then pushes an index of those images under `tag`.
    async fn push_new_index(&self, tag: &str, images: &[Digest]) -> Result<()> {
        let mut documents = Vec::new();
        let mut leases = Vec::new();
        for id in images {
            let (_, document, lease) = self.push_content(&id.to_string()).await?;
            documents.push(document);
            leases.push(lease);
        }

        let listed: Vec<Descriptor> = documents.iter().map(|document| document.descriptor.clone()).collect();
        let mut index = Document::from_bytes(Index::write(&listed)?);
        self.options.annotations.apply(&mut index.descriptor, &mut index.bytes)?;

        let id = images.first().copied().unwrap_or(index.descriptor.digest);
        documents.push(index);
        self.push_tag(tag, documents, id).await
    }

    /// Pushes a locally stored index, together with the images of all its platforms.
    async fn push_stored_index(&self, tag: &str, root: Digest) -> Result<()> {
        let store = Arc::clone(self.store);
        let text = tag.to_owned();
        let (parts, id, _lease) = blocking("looking up an image", move || {
            let parts = store.manifest_tree(&root)?;
            let lease = store.lease(parts.iter().flat_map(ManifestNode::digests));
            Ok((parts, store.get(&text)?.id, lease))
        })
        .await?;

        let mut documents = Vec::new();
        for ManifestNode { bytes, references, .. } in parts {
            self.push_blobs(&references.layers, references.config.as_ref()).await?;
            documents.push(Document::from_bytes(bytes));
        }
        self.push_tag(tag, documents, id).await
    }

    /// Uploads the last of `documents` as the tag `name`, after the others by digest. Returns the last one.
    async fn put_manifests(&self, name: &str, documents: &[Document]) -> Result<Document> {
        let (root, children) = documents.split_last().ok_or(Error::Internal("looking up an image"))?;
        for child in children {
            self.repository.put_manifest(&child.descriptor.digest.to_string(), child).await?;
        }

        let name = if self.options.by_digest { root.descriptor.digest.to_string() } else { name.to_owned() };
        self.repository.put_manifest(&name, root).await?;
        Ok(root.clone())
    }

    /// Like [`Push::put_manifests`], but tries Docker's schema 2 if the registry rejects the documents.
    async fn put_in_accepted_format(&self, name: &str, documents: &[Document]) -> Result<Document> {
        let rejection = match self.put_manifests(name, documents).await {
            Err(error) if error.is_rejection() => error,
            done => return done,
        };

        let Some(converted) = schema2::convert(documents) else { return Err(rejection) };
        let root = self.put_manifests(name, &converted).await?;
        let message = "The registry rejected the manifest, and accepted it as Docker schema 2";
        self.reporter.emit(Event::Message(message.to_owned())).await;
        Ok(root)
    }

    /// Stores a pushed manifest or index, as a pull does, so that other nodes can resolve its digest.
    async fn store_document(&self, document: Document) -> Result<Lease> {
        let store = Arc::clone(self.store);
        blocking("storing a manifest", move || {
            let lease = store.lease([document.descriptor.digest]);
            if !store.has_blob(&document.descriptor.digest) {
                store.put_document(&document.bytes)?;
            }
            Ok(lease)
        })
        .await
    }

    /// Uploads `documents`, the last one under `tag`, and records its digest for the local image `id` if it has that
    /// tag. The registry must already have their blobs.
    async fn push_tag(&self, tag: &str, documents: Vec<Document>, id: Digest) -> Result<()> {
        let name = tag.rsplit(':').next().unwrap_or_default();
        let root = self.put_in_accepted_format(name, &documents).await?;
        let digest = root.descriptor.digest;
        let size = root.descriptor.size;
        let _lease = self.store_document(root).await?;

        let store = Arc::clone(self.store);
        let reference = tag.parse::<Reference>()?;

        let is_local_tag = !self.options.by_digest && store.resolve(tag) == Some(id);
        // A deployer can push to the name of an admin's local tag, which the registry must not control afterwards.
        if self.registries.egress.requester == Requester::Operator && is_local_tag {
            blocking("recording a digest", move || Ok(store.record_repo_digest(&reference, digest, &id)?)).await?;
        }

        let done = TransferResult { reference: tag.to_owned(), digest, changed: true, id, size };
        self.reporter.emit(Event::Done(done)).await;
        Ok(())
    }

    /// Uploads the blobs of an image that the registry is missing. Returns the image ID, the manifest (not uploaded
    /// yet), and a lease that protects the image's content from garbage collection.
    async fn push_content(&self, text: &str) -> Result<(Digest, Document, Lease)> {
        let store = Arc::clone(self.store);
        let text = text.to_owned();
        let compress = move || {
            let (image, ..) = store.get_with_manifest(&text)?;
            store.compress(&image.id)?;
            Ok(store.get_with_manifest(&text)?)
        };

        let (image, descriptor, mut bytes) = blocking("compressing an image", compress).await?;
        let blobs: Vec<Digest> = image.manifest.layers.iter().map(|layer| layer.digest).collect();
        let leased: Vec<Digest> = blobs.iter().copied().chain([image.id, descriptor.digest]).collect();
        let store = Arc::clone(self.store);

        // Lease the content so that it survives until the push is done, even if the image is removed meanwhile.
        let lease = blocking("acquiring a lease", move || Ok(store.lease(leased))).await?;
        self.push_blobs(&image.manifest.layers, Some(&image.manifest.config)).await?;

        let mut descriptor = Descriptor { platform: Some(image.config.platform()), ..descriptor };
        self.options.annotations.apply(&mut descriptor, &mut bytes)?;
        Ok((image.id, Document { bytes, descriptor }, lease))
    }

    /// Uploads the layers and the config of a manifest, skipping those that the registry already has.
    async fn push_blobs(&self, layers: &[Descriptor], config: Option<&Descriptor>) -> Result<()> {
        for layer in layers {
            self.reporter.layer(layer.digest, LayerState::Preparing, layer.size).await;
        }

        let mut distinct: Vec<&Descriptor> = layers.iter().collect();
        distinct.sort_by_key(|layer| layer.digest);
        distinct.dedup_by_key(|layer| layer.digest);
        let uploads: FuturesUnordered<_> = distinct.into_iter().map(|layer| self.push_layer(layer)).collect();
        uploads.try_collect::<()>().await?;

        match config {
            Some(config) if !self.repository.has_blob(&config.digest).await? => {
                self.upload(BlobUpload::new(&self.repository, config), |_| ()).await
            }
            _ => Ok(()),
        }
    }

    async fn push_layer(&self, layer: &Descriptor) -> Result<()> {
        // The semaphore is never closed.
        let _slot = self.registries.upload_slots().acquire_owned().await;
        let digest = layer.digest;
        let size = layer.size;
        if self.repository.has_blob(&digest).await? {
            self.reporter.layer(digest, LayerState::Exists, size).await;
            return Ok(());
        }

        let mut upload = BlobUpload::new(&self.repository, layer);
        if let Some(from) = upload.mount(self.mount_sources(layer).await?).await {
            let state = LayerState::Mounted;
            let detail = Some(from);
            self.reporter.emit(Event::Layer { digest, state, current: size, total: size, detail }).await;
            return Ok(());
        }

        self.upload(upload, |sent| self.reporter.bytes(digest, LayerState::Pushing, sent, size)).await?;
        self.reporter.layer(digest, LayerState::Pushed, size).await;
        Ok(())
    }

    /// Returns other repositories in the same registry from which the layer may be mountable.
    async fn mount_sources(&self, layer: &Descriptor) -> Result<Vec<String>> {
        let store = Arc::clone(self.store);
        let reference = self.reference.clone();
        let digest = layer.digest;
        let lookup = blocking("looking for a layer's repositories", move || {
            Ok(store.repositories_with(reference.domain(), &digest, reference.path()))
        });
        let mut found = lookup.await?;
        found.truncate(MOUNTS_MAX);
        Ok(found)
    }

    /// Uploads a blob. After a connection failure, resumes from the offset that the registry has received, if the
    /// registry reports it.
    async fn upload(&self, mut upload: BlobUpload<'_>, on_progress: impl Fn(u64)) -> Result<()> {
        let blob = upload.blob;
        // Starting the upload has its own retries, so an error here is final.
        while let Some((url, offset)) = upload.resume_point().await? {
            let Err(error) = self.send(blob, &url, offset, &on_progress).await else { return Ok(()) };
            if upload.record_failure(url, offset, &error) {
                continue;
            }

            if let Some(wait) = retry::max_delay(upload.failures, self.repository.blob_attempts(), &error) {
                let detail = Some(format!("{error}; retrying in {} s", wait.as_secs_f64().ceil()));
                let digest = blob.digest;
                let state = LayerState::Retrying;
                let total = blob.size;
                self.reporter.emit(Event::Layer { digest, state, current: 0, total, detail }).await;
            }
            retry::wait_before_retry(upload.failures, self.repository.blob_attempts(), error).await?;
        }
        Ok(())
    }

    async fn send(&self, blob: &Descriptor, to: &Url, offset: u64, on_progress: &impl Fn(u64)) -> Result<()> {
        let (sender, receiver) = mpsc::channel::<Result<Bytes, std::io::Error>>(BUFFERED_CHUNKS);
        let store = Arc::clone(self.store);
        let read = blob.clone();
        let reading = tokio::task::spawn_blocking(move || read_chunks(&store, &read, offset, &sender));
        let sent = Arc::new(AtomicU64::new(offset));
        let counter = Arc::clone(&sent);
        let body = receiver_stream(receiver).map(move |chunk| {
            let chunk = chunk?;
            counter.fetch_add(chunk.len() as u64, Ordering::Relaxed);
            Ok(Frame::data(chunk))
        });

        let put = self.repository.put_blob(to, blob, offset, StreamBody::new(body).boxed_unsync());
        let watch = watch_for_stall(&self.repository, (&sent, blob.size), on_progress);
        let result = tokio::select! {
            result = put => result,
            error = watch => Err(error),
        };
        let read = reading.await.map_err(|_| Error::Internal("reading a layer"))?;

        // A read error is the root cause of the failed request, so report it first.
        read?;
        result
    }
}

/// Reads a blob from byte `offset` and sends it to `sender` in chunks. Stops early if the request has ended.
fn read_chunks(
    store: &Store,
    blob: &Descriptor,
    offset: u64,
    sender: &mpsc::Sender<Result<Bytes, std::io::Error>>,
) -> Result<()> {
    let failed = |error| Error::from(image::Error::io("read", format!("blob {}", blob.digest), error));
    let mut content = store.blob_reader(blob)?;
    // The skipped bytes must still be read, because the reader verifies the digest.
    std::io::copy(&mut content.by_ref().take(offset), &mut std::io::sink()).map_err(failed)?;
    loop {
        let mut chunk = vec![0; CHUNK_SIZE];
        let count = match content.read(&mut chunk) {
            Ok(0) => return Ok(()),
            Ok(count) => count,
            Err(error) => {
                let _ = sender.blocking_send(Err(std::io::Error::other("cannot read the blob")));
                return Err(failed(error));
            }
        };

        chunk.truncate(count);
        if sender.blocking_send(Ok(chunk.into())).is_err() {
            return Ok(());
        }
    }
}

/// Converts a channel receiver into a stream.
fn receiver_stream<T>(receiver: mpsc::Receiver<T>) -> impl futures::Stream<Item = T> {
    futures::stream::unfold(receiver, |mut receiver| async { receiver.recv().await.map(|item| (item, receiver)) })
}
