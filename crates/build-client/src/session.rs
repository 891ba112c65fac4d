//! The client side of a build stream: starts the build and serves the builder's requests.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::io::{Read, Seek};
use std::sync::Arc;

use api::client::Connection;
use api::image::build_input::Input;
use api::image::build_output::Output;
use api::image::build_session_request::What;
use api::image::{
    BuildDigests, BuildFiles, BuildInput, BuildOutput, BuildSessionRequest, BuildStart, Credentials,
    GetRegistriesRequest,
};
use oci::manifest::Platform;
use oci::{Digest, Reference};
use parking_lot::Mutex;
use registry::{InsecureRegistry, Registries, RemoteRef};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Streaming;

use super::context::{BuildContext, LazyContext, send_all};
use super::error::{Error, Result};
use super::fetcher::Fetcher;
use super::images::{ImageSource, read_image};
use super::registries::registry_dialer;
use super::remote::Remote;
use super::spool::spool;

/// The maximum number of files or digests per message.
const BATCH_SIZE: usize = 250;

/// The number of messages that can be queued for the daemon.
const QUEUE_CAPACITY: usize = 8;

/// The credentials that a build may use. The methods are called on a thread that may block.
pub trait Keyring: Send {
    /// Returns the credentials for the registry of `image`, or `None` for anonymous access.
    fn credentials(&self, image: &Reference) -> Result<Option<Credentials>>;

    /// Sends one message, without its length prefix, to the SSH agent `id` and returns the response.
    fn call_agent(&self, id: &str, message: &[u8]) -> Result<Vec<u8>>;

    /// Returns whether there is an SSH agent that [`BuildStart`] does not list.
    fn has_agent(&self, _id: &str) -> Result<bool> {
        Ok(false)
    }

    /// Returns a secret that [`BuildStart`] does not contain.
    fn secret(&self, _id: &str) -> Result<Option<Vec<u8>>> {
        Ok(None)
    }
}

/// Everything that the builder may request from its client.
pub struct Resources {
    /// The build contexts by name. The main context has an empty name.
    pub contexts: BTreeMap<String, Box<dyn LazyContext>>,
    /// The `--cache-from` sources, followed by the OCI layouts used as contexts.
    pub images: Vec<ImageSource>,
    pub keyring: Box<dyn Keyring>,
    /// Fetches the remote sources of `ADD`.
    pub fetcher: Fetcher,
}

/// Serves [`Resources`] to one or more builds.
#[derive(Clone)]
pub struct Session(Arc<Mutex<Responder>>);

impl Session {
    /// Creates a session. It may access the daemon's insecure registries without TLS too.
    pub async fn new(daemon: &Connection, resources: Resources) -> Result<Session> {
        let mut insecure = Vec::new();
        if !resources.images.is_empty() {
            let known = daemon.images.clone().get_registries(GetRegistriesRequest {}).await?.into_inner().insecure;
            insecure.extend(known.iter().filter_map(|name| InsecureRegistry::parse(name).ok()));
        }
        let registries = resources.fetcher.registries(insecure).with_cluster(registry_dialer(daemon));
        Ok(Session(Arc::new(Mutex::new(Responder { resources, remotes: BTreeMap::new(), registries }))))
    }

    /// Starts a build.
    pub async fn start(&self, daemon: &Connection, start: BuildStart) -> Result<BuildStream> {
        let (inputs, requests) = mpsc::channel(QUEUE_CAPACITY);
        // The channel is empty, so this does not block.
        let _ = inputs.send(BuildInput { input: Some(Input::Start(start)) }).await;
        let outputs = daemon.builder.clone().build(ReceiverStream::new(requests)).await?.into_inner();
        Ok(BuildStream { session: self.clone(), inputs, outputs })
    }
}

/// A running build. Dropping it cancels the build.
pub struct BuildStream {
    session: Session,
    inputs: mpsc::Sender<BuildInput>,
    outputs: Streaming<BuildOutput>,
}

impl BuildStream {
    /// Serves the builder's requests until it sends another event. Returns `None` after a successful build.
    pub async fn next_event(&mut self) -> Result<Option<Output>> {
        while let Some(message) = self.outputs.message().await? {
            match message.output {
                Some(Output::Request(request)) => self.serve(request).await,
                Some(event) => return Ok(Some(event)),
                None => {}
            }
        }
        Ok(None)
    }

    /// Serves one request. Errors are sent to the builder, which reports them with the Dockerfile line.
    async fn serve(&mut self, request: BuildSessionRequest) {
        let responder = self.session.0.clone();
        let inputs = self.inputs.clone();
        let send = move |input| inputs.blocking_send(BuildInput { input: Some(input) }).is_ok();
        let input = match tokio::task::spawn_blocking(move || responder.lock().respond(&request, send)).await {
            Ok(Ok(())) => Input::End(true),
            Ok(Err(error)) => Input::Failed(error.to_string()),
            Err(_) => Input::Failed("failed to read the build context".into()),
        };
        // If the daemon has disconnected, the response stream reports the error.
        let _ = self.inputs.send(BuildInput { input: Some(input) }).await;
    }
}

struct Responder {
    resources: Resources,
    /// Remote sources, keyed by their reference in the Dockerfile and by whether to keep `.git`. The files are fetched
    /// on first use.
    remotes: BTreeMap<(String, bool), (Remote, Option<BuildContext>)>,
    /// The registry client for caches that are stored in registries.
    registries: Registries,
}

impl Responder {
    fn respond(&mut self, request: &BuildSessionRequest, send: impl Fn(Input) -> bool) -> Result<()> {
        let unknown = || Error::input("the daemon sent a build request that this client does not support");
        let content = |bytes| send(Input::Content(bytes));
        match request.what.as_ref().ok_or_else(unknown)? {
            What::Files(_) => {
                let BuildFiles { files, mut context_id } = self.context(request)?.listing()?;
                let mut files = files.into_iter();
                while files.len() > 0 {
                    let batch = files.by_ref().take(BATCH_SIZE).collect();
                    send(Input::Files(BuildFiles { files: batch, context_id: std::mem::take(&mut context_id) }));
                }
            }
            What::Digests(numbers) => {
                let tree = self.context(request)?.load(&numbers.indexes)?;
                for numbers in numbers.indexes.chunks(BATCH_SIZE) {
                    let digests = numbers.iter().map(|number| tree.digest(*number as usize)).collect::<Result<_>>()?;
                    send(Input::Digests(BuildDigests { digests }));
                }
            }
            What::Contents(numbers) => {
                self.context(request)?.load(&numbers.indexes)?.send_contents(&numbers.indexes, content)?;
            }
            What::Version(_) => {
                let fetcher = self.resources.fetcher.clone();
                // Pin the version so that a later fetch gets the same content.
                send(Input::Version(self.remote(request)?.0.pin(&fetcher)?.unwrap_or_default()));
            }
            What::Agent(call) => {
                content(self.resources.keyring.call_agent(&call.agent, &call.message)?);
            }
            What::HasAgent(id) => {
                self.resources.keyring.has_agent(id)?.then(Vec::new).map(content);
            }
            What::Secret(id) => {
                self.resources.keyring.secret(id)?.map(content);
            }
            What::Cache(number) => {
                let platform = request.platform.parse().unwrap_or_else(|_| Platform::host());
                let (manifest, config) = self.manifest_and_config(*number, &platform)?;
                [manifest, config].into_iter().all(content);
            }
            What::CacheBlob(blob) => {
                let digest = blob.digest.parse::<Digest>().map_err(Error::input)?;
                send_all(&mut *self.blob(blob.cache, &digest)?, &blob.digest, content)?;
            }
            What::Credentials(image) => {
                send(Input::Credentials(self.resources.keyring.credentials(&image.parse()?)?.unwrap_or_default()));
            }
        }
        Ok(())
    }

    fn remote(&mut self, request: &BuildSessionRequest) -> Result<&mut (Remote, Option<BuildContext>)> {
        Ok(match self.remotes.entry((request.context.clone(), request.keep_git_dir)) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => new.insert((Remote::require(&request.context, &self.resources.fetcher)?, None)),
        })
    }

    fn context(&mut self, request: &BuildSessionRequest) -> Result<&mut dyn LazyContext> {
        if !request.remote {
            let missing = || Error::Input(format!("unknown build context {:?}", request.context));
            return Ok(self.resources.contexts.get_mut(&request.context).ok_or_else(missing)?.as_mut());
        }
        let fetcher = self.resources.fetcher.clone();
        let (remote, tree) = self.remote(request)?;
        let fetched = tree.take().map_or_else(|| remote.fetch(request.keep_git_dir, &fetcher), Ok)?;
        Ok(tree.insert(fetched))
    }

    fn image(&self, number: u32) -> Result<&ImageSource> {
        let unknown = || Error::Input(format!("the daemon requested unknown cache source {number}"));
        self.resources.images.get(number as usize).ok_or_else(unknown)
    }

    fn location(&self, name: &Reference) -> Result<RemoteRef> {
        let credentials = self.resources.keyring.credentials(name)?.map(|it| {
            registry::Credentials::from_fields(it.username, it.password, it.identity_token, it.registry_token)
        });
        Ok(RemoteRef { reference: name.clone(), credentials })
    }

    fn manifest_and_config(&self, number: u32, platform: &Platform) -> Result<(Vec<u8>, Vec<u8>)> {
        let (registries, location) = match self.image(number)? {
            ImageSource::Store(store) => return read_image(store.as_ref(), platform),
            ImageSource::Registry(name) => (&self.registries, self.location(name)?),
        };
        let image = self.resources.fetcher.run(async { Ok(registries.remote_image(&location, platform).await?) })?;
        Ok((image.manifest.bytes, image.config))
    }

    /// Opens a layer blob. The builder verifies it against `digest`.
    fn blob(&self, number: u32, digest: &Digest) -> Result<Box<dyn Read + Send>> {
        let (registries, location) = match self.image(number)? {
            ImageSource::Store(store) => return store.open(digest),
            ImageSource::Registry(name) => (&self.registries, self.location(name)?),
        };
        let mut spool = spool(&self.resources.fetcher.temp_dir)?;
        self.resources.fetcher.run(async { Ok(registries.blob(&location, digest, &spool).await?) })?;
        spool.rewind().map_err(Error::file("read", "the downloaded layer"))?;
        Ok(Box::new(spool))
    }
}
