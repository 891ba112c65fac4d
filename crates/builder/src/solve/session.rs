//! The build's session with the client: progress messages, and requests that are sent one at a time.

use std::sync::Arc;
use std::sync::atomic::{AtomicU32, Ordering};

use agent::offload::blocking;
use api::chunks::ChunkReader;
use api::image as wire;
use image::Store;
use image::store::{CacheKey, CacheRecord};
use oci::manifest::Platform;
use tokio::sync::{Mutex, mpsc};
use tonic::{Status, Streaming};
use wire::build_input::Input;
use wire::build_output::Output;
use wire::build_session_request::What;

use super::error::{BuildError, Result};
use crate::layer::{Context, ContextEntry, ContextKind};

/// A set of files that the client has locally or fetches for the build.
#[derive(Debug, Clone, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Origin {
    /// The build context's name (empty for the main context), or the URL of a remote source.
    pub name: String,
    /// Whether this is a remote source that the client must fetch.
    pub remote: bool,
    /// Whether to include the `.git` directory of a remote repository.
    pub keep_git_dir: bool,
}

impl Origin {
    /// Creates the origin of a named build context.
    pub fn context(name: &str) -> Origin {
        Origin { name: name.to_owned(), ..Origin::default() }
    }

    /// Creates the origin of a URL or Git repository named in the Dockerfile.
    pub fn remote(source: &str, keep_git_dir: bool) -> Origin {
        Origin { name: source.to_owned(), remote: true, keep_git_dir }
    }
}

/// The connection to the client of one build.
pub struct BuildSession {
    inputs: Mutex<Streaming<wire::BuildInput>>,
    sender: mpsc::Sender<std::result::Result<wire::BuildOutput, Status>>,
    steps: AtomicU32,
}

fn disconnected() -> BuildError {
    BuildError::invalid("the client disconnected")
}

impl BuildSession {
    pub fn new(
        inputs: Streaming<wire::BuildInput>,
        sender: mpsc::Sender<std::result::Result<wire::BuildOutput, Status>>,
    ) -> BuildSession {
        BuildSession { inputs: Mutex::new(inputs), sender, steps: AtomicU32::new(1) }
    }

    /// Returns a sender for output messages, for use on blocking threads.
    pub fn sender(&self) -> mpsc::Sender<std::result::Result<wire::BuildOutput, Status>> {
        self.sender.clone()
    }

    /// Sends a message to the client.
    pub async fn send(&self, output: Output) -> Result<()> {
        self.sender.send(Ok(wire::BuildOutput { output: Some(output) })).await.map_err(|_| disconnected())
    }

    /// Reports the start of a step and returns the step's number.
    pub async fn start_step(&self, name: String) -> Result<u32> {
        let step = self.steps.fetch_add(1, Ordering::Relaxed);
        self.send(Output::Step(wire::BuildStep { step, name })).await?;
        Ok(step)
    }

    /// Reports the result of a step.
    pub async fn finish_step(&self, step: u32, cached: bool, error: Option<String>) -> Result<()> {
        self.send(Output::Ended(wire::BuildStepEnd { step, cached, error })).await
    }

    async fn next(inputs: &mut Streaming<wire::BuildInput>) -> Result<Input> {
        let message = inputs.message().await?.ok_or_else(disconnected)?;
        match message.input.ok_or_else(|| BuildError::invalid("the client sent an empty response"))? {
            Input::Failed(reason) => Err(BuildError::invalid(reason)),
            input => Ok(input),
        }
    }

    async fn request(&self, origin: &Origin, what: What) -> Result<()> {
        let Origin { name: context, remote, keep_git_dir } = origin.clone();
        let ask = wire::BuildSessionRequest {
            context,
            remote,
            keep_git_dir,
            what: Some(what),
            ..wire::BuildSessionRequest::default()
        };
        self.send(Output::Request(ask)).await
    }

    /// Requests the version identifier of a remote source's content, if it has one.
    pub async fn version(&self, origin: &Origin) -> Result<Option<String>> {
        let mut inputs = self.inputs.lock().await;
        self.request(origin, What::Version(true)).await?;
        let mut version = None;
        loop {
            match BuildSession::next(&mut inputs).await? {
                Input::End(_) => return Ok(version),
                Input::Version(received) => version = Some(received).filter(|received| !received.is_empty()),
                _ => return Err(BuildError::invalid("unexpected response from the client: expected a version")),
            }
        }
    }

    /// Forwards a message to one of the client's SSH agents and returns the response.
    pub async fn call_agent(&self, agent: &str, message: Vec<u8>) -> Result<Vec<u8>> {
        let call = wire::BuildAgentCall { agent: agent.to_owned(), message };
        Ok(self.content(What::Agent(call)).await?.unwrap_or_default())
    }

    /// Returns whether the client has the SSH agent `id`.
    pub async fn has_agent(&self, id: &str) -> Result<bool> {
        Ok(self.content(What::HasAgent(id.to_owned())).await?.is_some())
    }

    /// Requests the secret `id`, if the client has it.
    pub async fn secret(&self, id: &str) -> Result<Option<Vec<u8>>> {
        self.content(What::Secret(id.to_owned())).await
    }

    /// Sends a request whose response is at most one `content` message.
    async fn content(&self, what: What) -> Result<Option<Vec<u8>>> {
        let mut inputs = self.inputs.lock().await;
        self.request(&Origin::default(), what).await?;
        let mut response = None;
        loop {
            match BuildSession::next(&mut inputs).await? {
                Input::End(_) => return Ok(response),
                Input::Content(bytes) => response = Some(bytes),
                _ => return Err(BuildError::invalid("unexpected response from the client: expected content")),
            }
        }
    }

    /// Requests the list of all files in a build context. Returns the context's ID, which is empty if it has none.
    pub async fn files(&self, origin: &Origin, context: &mut Context) -> Result<String> {
        let mut inputs = self.inputs.lock().await;
        self.request(origin, What::Files(true)).await?;
        let mut number = 0;
        let mut id = None;
        loop {
            match BuildSession::next(&mut inputs).await? {
                Input::End(_) => return Ok(id.unwrap_or_default()),
                Input::Files(files) => {
                    id.get_or_insert(files.context_id);
                    for file in files.files {
                        if file.kind() == wire::BuildFileKind::UnreadableDirectory {
                            context.set_unreadable(file.path.clone());
                        }
                        if file.kind() == wire::BuildFileKind::File && !file.stamp.is_empty() {
                            context.set_stamp(number, &file.path, file.size, &file.stamp);
                        }
                        context.add(number, entry(file)).map_err(BuildError::from)?;
                        number += 1;
                    }
                }
                _ => return Err(BuildError::invalid("unexpected response from the client: expected a file list")),
            }
        }
    }

    /// Requests the digests of the files with the indexes `numbers`, and stores the digests in `context`.
    pub async fn digests(&self, origin: &Origin, context: &Context, numbers: Vec<u32>) -> Result<()> {
        if numbers.is_empty() {
            return Ok(());
        }

        let mut inputs = self.inputs.lock().await;
        self.request(origin, What::Digests(wire::FileIndexes { indexes: numbers.clone() })).await?;
        let mut left = numbers.into_iter();
        loop {
            match BuildSession::next(&mut inputs).await? {
                Input::End(_) if left.len() == 0 => return Ok(()),
                Input::Digests(digests) => {
                    for digest in digests.digests {
                        let digest = oci::Digest::from_hex(&digest).map_err(BuildError::from)?;
                        let number =
                            left.next().ok_or_else(|| BuildError::invalid("the client sent too many digests"))?;
                        context.set_digest(number, digest);
                    }
                }
                _ => return Err(BuildError::invalid("unexpected response from the client: expected digests")),
            }
        }
    }

    /// Requests file contents from the client and stores them in `context`. `wanted` lists each file's index and its
    /// size in bytes.
    pub async fn contents(&self, origin: &Origin, context: &Arc<Context>, wanted: Vec<(u32, u64)>) -> Result<()> {
        if wanted.is_empty() {
            return Ok(());
        }

        let indexes = wanted.iter().map(|(number, _)| *number).collect();
        let own = context.clone();
        let receive = move |mut upload| Ok(own.receive(&wanted, &mut upload)?);
        self.stream(origin, What::Contents(wire::FileIndexes { indexes }), receive).await
    }

    /// Imports a step, including its layer, from a remote cache into the local build cache.
    pub async fn import_step(&self, cache: u32, store: &Arc<Store>, key: &CacheKey, record: CacheRecord) -> Result<()> {
        let store = store.clone();
        let key = *key;
        let Some(layer) = &record.layer else { return Ok(store.cache_put(&key, &record)?) };
        let blob = wire::BuildCacheBlob { cache, digest: layer.descriptor.digest.to_string() };
        let take = move |upload| Ok(store.import_cache_record(&key, record, upload)?);
        self.stream(&Origin::default(), What::CacheBlob(blob), take).await
    }

    /// Sends a request and passes the streamed response to `read`, which may stop reading early.
    async fn stream(
        &self,
        origin: &Origin,
        what: What,
        read: impl FnOnce(ChunkReader) -> agent::Result<()> + Send + 'static,
    ) -> Result<()> {
        let mut inputs = self.inputs.lock().await;
        self.request(origin, what).await?;
        let (chunks, upload) = ChunkReader::channel();
        let receive = blocking("receiving build files", move || read(upload));
        let forward = async {
            loop {
                match BuildSession::next(&mut inputs).await? {
                    Input::End(_) => {
                        drop(chunks);
                        return Ok(());
                    }
                    // If the reader has failed, it reports its own error.
                    Input::Content(chunk) => drop(chunks.send(Ok(chunk)).await),
                    _ => {
                        return Err(BuildError::invalid("unexpected response from the client: expected file contents"));
                    }
                }
            }
        };

        let (received, forwarded) = tokio::join!(receive, forward);
        forwarded?;
        Ok(received?)
    }

    /// Requests the manifest and config of a remote cache. If the cache is an index, `platform` selects the entry.
    pub async fn cache(&self, number: u32, platform: &Platform) -> Result<(Vec<u8>, Vec<u8>)> {
        let mut inputs = self.inputs.lock().await;
        let what = Some(What::Cache(number));
        let platform = platform.to_string();
        self.send(Output::Request(wire::BuildSessionRequest {
            what,
            platform,
            ..wire::BuildSessionRequest::default()
        }))
        .await?;

        let mut documents = Vec::new();
        loop {
            match BuildSession::next(&mut inputs).await? {
                Input::Content(document) if documents.len() < 2 => documents.push(document),
                Input::End(_) => break,
                _ => {
                    return Err(BuildError::invalid(
                        "unexpected response from the client: expected a cache manifest and config",
                    ));
                }
            }
        }

        let mut documents = documents.into_iter();
        documents
            .next()
            .zip(documents.next())
            .ok_or_else(|| BuildError::invalid("the client returned no manifest and config"))
    }

    /// Requests the user's credentials for an image's registry, if there are any.
    pub async fn credentials(&self, image: &str) -> Result<Option<wire::Credentials>> {
        let mut inputs = self.inputs.lock().await;
        self.request(&Origin::default(), What::Credentials(image.to_owned())).await?;
        let mut known = None;
        loop {
            match BuildSession::next(&mut inputs).await? {
                Input::End(_) => return Ok(known.filter(|own| *own != wire::Credentials::default())),
                Input::Credentials(credentials) => known = Some(credentials),
                _ => return Err(BuildError::invalid("unexpected response from the client: expected credentials")),
            }
        }
    }
}

fn entry(file: wire::BuildFile) -> ContextEntry {
    use wire::BuildFileKind as Kind;
    let kind = match file.kind() {
        Kind::File => ContextKind::File(file.size),
        Kind::Directory | Kind::UnreadableDirectory => ContextKind::Directory,
        Kind::Symlink => ContextKind::Symlink(file.target),
        Kind::HardLink => ContextKind::HardLink(file.target),
    };
    let xattrs = file.xattrs.into_iter().map(|xattr| (xattr.name, xattr.value)).collect();
    ContextEntry { path: file.path, kind, mode: file.mode, uid: file.uid, gid: file.gid, mtime: file.mtime, xattrs }
}
