//! The client side of a build stream: starts the build and serves the daemon's requests.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ::registry::{InsecureRegistry, Registries};
use api::image::build_input::Input;
use api::image::build_output::Output as BuildEvent;
use api::image::build_session_request::What;
use api::image::{
    BuildDigests, BuildDone, BuildFiles, BuildInput, BuildSessionRequest, BuildStart, GetRegistriesRequest,
};
use image::manifest::Platform;
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;

use super::context::{BuildContext, send_all, send_exactly};
use super::input::DOCKERFILE;
use super::output::{Output, Sink};
use super::progress::BuildProgress;
use super::remote::Remote;
use super::remote_cache::{self, CacheLocation, CacheTo};
use super::ssh_agent::SshAgent;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::git::Access;
use crate::registry;
use crate::registry::tunnel::registry_dialer;

/// The maximum number of files or digests per message.
const BATCH_SIZE: usize = 250;

/// The number of messages that can be queued for the daemon.
const QUEUE_CAPACITY: usize = 8;

/// A loaded Dockerfile.
#[derive(Debug, Clone)]
pub struct Dockerfile {
    /// The name to use in messages.
    pub name: String,
    pub text: Vec<u8>,
    /// The path, if the Dockerfile was read from a local file.
    pub path: Option<PathBuf>,
}

/// Reads a Dockerfile, falling back to `dockerfile` if `Dockerfile` does not exist.
pub fn read_dockerfile(path: &Path) -> Result<Dockerfile> {
    use std::io::Read;
    let other = lowercase_fallback(path).filter(|other| !path.exists() && other.exists());
    let path = other.as_deref().unwrap_or(path);
    let mut text = Vec::new();
    let limit = builder::dockerfile::SIZE_LIMIT as u64 + 1;
    let read = std::fs::File::open(path).and_then(|file| file.take(limit).read_to_end(&mut text));
    read.map_err(|source| Error::File { action: "read the Dockerfile", path: path.into(), source })?;
    let name = path.file_name().map(|name| name.to_string_lossy().into_owned()).unwrap_or_default();
    Ok(Dockerfile { name, text, path: Some(path.to_path_buf()) })
}

/// Returns `path` with the file name changed from `Dockerfile` to `dockerfile`, or `None` for any other file name.
/// Docker accepts both spellings.
pub fn lowercase_fallback(path: &Path) -> Option<PathBuf> {
    path.ends_with(DOCKERFILE).then(|| path.with_file_name(DOCKERFILE.to_ascii_lowercase()))
}

/// The inputs and destinations of one build.
#[derive(Debug)]
pub struct BuildJob {
    /// The request that starts the build.
    pub start: BuildStart,
    /// The build contexts by name. The main context has an empty name.
    pub contexts: BTreeMap<String, BuildContext>,
    /// OCI layouts used as named contexts.
    pub layouts: Vec<CacheLocation>,
    /// The SSH agents available to `RUN --mount=type=ssh`.
    pub agents: Vec<SshAgent>,
    /// The external caches to import.
    pub cache_from: Vec<CacheLocation>,
    /// The destinations to export the cache to.
    pub cache_to: Vec<CacheTo>,
    /// The destination of the build result.
    pub output: Output,
    /// Whether to suppress progress output for cache exports.
    pub quiet: bool,
}

/// Runs a build on the daemon and serves the daemon's requests until the build finishes. The user's proxy settings are
/// added as default build arguments.
pub async fn execute(client: &mut Client, job: BuildJob, progress: &mut BuildProgress) -> Result<BuildDone> {
    let BuildJob { mut start, contexts, layouts, agents, cache_from: mut caches, cache_to, output, quiet } = job;
    for (name, value) in client.proxies() {
        start.args.entry(name).or_insert(value);
    }
    (start.export, start.push) = (output.export_format().into(), output.is_pushed());
    start.cache_from = caches.iter().map(ToString::to_string).collect();
    start.cache_to = cache_to.iter().map(|to| to.export_mode().into()).max().unwrap_or_default();
    let insecure = if caches.is_empty() { Vec::new() } else { insecure_registries(client).await? };
    let registries = registry::direct_client(insecure).with_cluster(registry_dialer(client));
    caches.extend(layouts);
    let access = git_access(&start);
    let mut sink = Sink::open(&output)?;
    let (inputs, requests) = mpsc::channel(QUEUE_CAPACITY);
    // The channel is empty, so this does not block.
    let _ = inputs.send(BuildInput { input: Some(Input::Start(start)) }).await;
    let mut responses = client.builder.build(ReceiverStream::new(requests)).await?.into_inner();
    let session =
        Arc::new(Mutex::new(Session { contexts, remotes: BTreeMap::new(), access, agents, caches, registries }));
    let (mut done, mut cache) = (None, None);
    loop {
        let message = match responses.message().await {
            Ok(Some(message)) => message,
            Ok(None) => break,
            Err(status) => {
                progress.finish();
                return Err(status.into());
            }
        };
        match message.output {
            Some(BuildEvent::Request(request)) => handle_request(request, &session, &inputs).await,
            Some(BuildEvent::Export(bytes)) => sink.write(bytes).await?,
            Some(BuildEvent::Done(last)) => done = Some(last),
            Some(BuildEvent::Cache(id)) => cache = Some(id),
            Some(event) => progress.handle_event(&event),
            None => {}
        }
    }
    progress.finish();
    sink.finish().await?;
    if let Some(id) = cache {
        remote_cache::export_all(client, &id, &cache_to, quiet).await?;
    }
    done.ok_or_else(|| Error::NotConverged("the daemon closed the build stream without a result".into()))
}

/// Returns which of the user's git credentials `ADD` may use.
///
/// As with BuildKit, the user must opt in, with `--ssh` or a `GIT_AUTH_*` secret. Otherwise a hostile Dockerfile could
/// copy any of the user's private repositories and exfiltrate it in a `RUN`.
fn git_access(start: &BuildStart) -> Access {
    let is_git_secret = |id: &String| id.starts_with("GIT_AUTH_TOKEN") || id.starts_with("GIT_AUTH_HEADER");
    Access { ssh: !start.ssh.is_empty(), http: start.secrets.keys().any(is_git_secret) }
}

/// Serves one request from the daemon. Errors are sent to the daemon, which reports them with the Dockerfile line.
async fn handle_request(
    request: BuildSessionRequest,
    session: &Arc<Mutex<Session>>,
    inputs: &mpsc::Sender<BuildInput>,
) {
    let (session, to) = (session.clone(), inputs.clone());
    let input = match tokio::task::spawn_blocking(move || send_response(request, &session, &to)).await {
        Ok(Ok(())) => Input::End(true),
        Ok(Err(error)) => Input::Failed(error.to_string()),
        Err(_) => Input::Failed("failed to read the build context".into()),
    };
    // If the daemon has disconnected, the response stream reports the error.
    let _ = inputs.send(BuildInput { input: Some(input) }).await;
}

/// Returns the registries that the daemon treats as insecure. The client may access these registries without TLS too.
async fn insecure_registries(client: &mut Client) -> Result<Vec<InsecureRegistry>> {
    let known = client.images.get_registries(GetRegistriesRequest {}).await?.into_inner().insecure;
    Ok(known.iter().filter_map(|name| InsecureRegistry::parse(name).ok()).collect())
}

/// The client-side resources used to serve the daemon's requests.
struct Session {
    contexts: BTreeMap<String, BuildContext>,
    /// Remote sources, keyed by their reference in the Dockerfile and by whether to keep `.git`. The files are fetched
    /// on first use.
    remotes: BTreeMap<(String, bool), (Remote, Option<BuildContext>)>,
    /// The git credentials that remote sources may use.
    access: Access,
    agents: Vec<SshAgent>,
    /// The `--cache-from` sources, followed by the OCI layouts used as contexts.
    caches: Vec<CacheLocation>,
    /// The registry client for caches that are stored in registries.
    registries: Registries,
}

impl Session {
    fn cache(&self, number: u32) -> Result<&CacheLocation> {
        self.caches
            .get(number as usize)
            .ok_or_else(|| Error::Files(format!("the daemon requested unknown cache source {number}")))
    }

    fn remote(&mut self, request: &BuildSessionRequest) -> Result<&mut (Remote, Option<BuildContext>)> {
        let key = (request.context.clone(), request.keep_git_dir);
        if !self.remotes.contains_key(&key) {
            let remote = Remote::parse(&request.context).transpose()?;
            let remote = remote.ok_or_else(|| {
                Error::Files(format!("cannot fetch {}: not a git repository or an HTTP URL", request.context))
            })?;
            let remote = match remote {
                Remote::Repository(repository) => Remote::Repository(repository.with_access(self.access)?),
                file @ Remote::File(_) => file,
            };
            self.remotes.insert(key.clone(), (remote, None));
        }
        self.remotes
            .get_mut(&key)
            .ok_or_else(|| Error::Files(format!("internal error: remote source {} is not registered", request.context)))
    }

    fn context(&mut self, request: &BuildSessionRequest) -> Result<&mut BuildContext> {
        if !request.remote {
            let missing = || Error::Files(format!("unknown build context {:?}", request.context));
            return self.contexts.get_mut(&request.context).ok_or_else(missing);
        }
        let (remote, tree) = self.remote(request)?;
        if tree.is_none() {
            *tree = Some(remote.fetch(request.keep_git_dir)?);
        }
        tree.as_mut()
            .ok_or_else(|| Error::Files(format!("internal error: remote source {} was not fetched", request.context)))
    }
}

fn send_response(
    request: BuildSessionRequest,
    session: &Mutex<Session>,
    inputs: &mpsc::Sender<BuildInput>,
) -> Result<()> {
    let mut session = session.lock();
    let send = |input| inputs.blocking_send(BuildInput { input: Some(input) }).is_ok();
    match request.what.clone() {
        Some(What::Files(_)) => {
            for files in session.context(&request)?.list()?.chunks(BATCH_SIZE) {
                send(Input::Files(BuildFiles { files: files.to_vec() }));
            }
        }
        Some(What::Digests(numbers)) => {
            let tree = session.context(&request)?;
            for numbers in numbers.indexes.chunks(BATCH_SIZE) {
                let digests = numbers.iter().map(|number| tree.digest(*number as usize)).collect::<Result<_>>()?;
                send(Input::Digests(BuildDigests { digests }));
            }
        }
        Some(What::Contents(numbers)) => {
            let tree = session.context(&request)?;
            for number in numbers.indexes {
                let number = number as usize;
                let size = tree.size(number);
                send_exactly(&mut *tree.open(number)?, size, &tree.name(number), |chunk| send(Input::Content(chunk)))?;
            }
        }
        Some(What::Version(_)) => {
            let (remote, _) = session.remote(&request)?;
            // Pin the version so that a later fetch gets the same content.
            let version = remote.pin()?;
            send(Input::Version(version.unwrap_or_default()));
        }
        Some(What::Agent(call)) => {
            let agent = session.agents.iter().find(|agent| agent.id == call.agent);
            let agent = agent.ok_or_else(|| Error::Files(format!("unknown SSH agent {:?}", call.agent)))?;
            send(Input::Content(agent.request(&call.message)?));
        }
        Some(What::Cache(number)) => {
            // A daemon of the previous release does not send the platform.
            let platform = request.platform.parse().unwrap_or_else(|_| Platform::host());
            let (manifest, config) = session.cache(number)?.manifest_and_config(&platform, &session.registries)?;
            [manifest, config].into_iter().all(|document| send(Input::Content(document)));
        }
        Some(What::CacheBlob(blob)) => {
            let mut layer = session.cache(blob.cache)?.blob(&blob.digest, &session.registries)?;
            send_all(&mut *layer, &blob.digest, |chunk| send(Input::Content(chunk)))?;
        }
        Some(What::Credentials(image)) => {
            send(Input::Credentials(registry::credentials(&registry::parse(&image)?)?.unwrap_or_default()));
        }
        Some(What::Secret(_) | What::HasAgent(_)) => {}
        None => return Err(Error::Files("the daemon sent a build request that this client does not support".into())),
    }
    Ok(())
}
