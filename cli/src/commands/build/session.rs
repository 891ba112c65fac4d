//! Runs a build with the user's files, keys and registry credentials.

use std::collections::BTreeMap;

use api::image::build_output::Output as BuildEvent;
use api::image::{BuildCacheExport, BuildDone, BuildStart, Credentials};
use build_client::{BuildContext, BuildStream, Fetcher, Keyring, LazyContext, Resources, Session};
use oci::Reference;
use sys::git::Access;

use super::output::{Export, Sink};
use super::progress::BuildProgress;
use super::remote_cache::{self, CacheLocation, CacheTo};
use super::ssh_agent::SshAgent;
use crate::client::Client;
use crate::error::{Error, Result};
use crate::output::options::{Style, style, warn};
use crate::registry;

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
    /// The destinations of the build result.
    pub exports: Vec<Export>,
    /// Whether to suppress progress output for cache exports.
    pub quiet: bool,
}

/// Runs a build on the daemon and serves the daemon's requests until the build finishes. The user's proxy settings are
/// added as default build arguments.
pub async fn execute(client: &mut Client, job: BuildJob, progress: &mut BuildProgress) -> Result<BuildDone> {
    let BuildJob { mut start, contexts, layouts, agents, cache_from: caches, cache_to, exports, quiet } = job;
    for (name, value) in client.proxies() {
        start.args.entry(name).or_insert(value);
    }

    start.cache_from = caches.iter().map(ToString::to_string).collect();
    start.cache_to = cache_to.iter().map(|to| to.export_mode().into()).max().unwrap_or_default();
    let resources = Resources {
        contexts: contexts.into_iter().map(|(name, files)| (name, Box::new(files) as Box<dyn LazyContext>)).collect(),
        images: caches.into_iter().chain(layouts).map(CacheLocation::into_source).collect(),
        keyring: Box::new(UserKeyring { agents }),
        fetcher: Fetcher { access: git_access(&start), ..Fetcher::for_user(warn).with_secrets(start.secrets.clone()) },
    };

    let session = Session::new(client, resources).await?;
    let sinks = exports.iter().map(|export| Sink::open(&export.output)).collect::<Result<Vec<_>>>()?;
    let mut result: Option<BuildDone> = None;
    for (Export { output, options }, sink) in exports.into_iter().zip(sinks) {
        let is_pushed = options.push;
        let mut run = BuildStart { export: output.export_format().into(), ..start.clone() };
        options.apply(&mut run);

        let (done, cache) = receive(session.start(client, run).await?, sink, progress, result.is_some()).await?;
        if let Some(id) = cache {
            remote_cache::export_all(client, &id, &cache_to, quiet).await?;
        }
        // Scripts need the digest in the registry, if there is one.
        result = result.filter(|earlier| earlier.id.is_some() && !is_pushed).or(Some(done));

        // The builder has one output per run. Further runs find every step in the cache.
        start.no_cache = false;
        start.no_cache_filter.clear();
        start.pull = false;
        start.set_cache_to(BuildCacheExport::None);
    }
    Ok(result.unwrap_or_default())
}

/// Follows one run, and returns its result and the ID of its cache image. A repeated run shows only its export.
async fn receive(
    mut events: BuildStream,
    mut sink: Sink,
    progress: &mut BuildProgress,
    is_repeat: bool,
) -> Result<(BuildDone, Option<String>)> {
    let mut is_shown = !is_repeat;
    let mut done = None;
    let mut cache = None;
    while let Some(event) = events.next_event().await.map_err(|error| report_failure(error, progress))? {
        is_shown |= matches!(&event, BuildEvent::Step(step) if step.name.starts_with("exporting"));
        match event {
            BuildEvent::Export(bytes) => sink.write(bytes).await?,
            BuildEvent::Done(last) => done = Some(last),
            BuildEvent::Cache(id) => cache = Some(id),
            event if is_shown => progress.handle_event(&event),
            _ => {}
        }
    }

    progress.finish();
    sink.finish().await?;
    let done = done.ok_or_else(|| Error::Protocol("the daemon closed the build stream without a result".into()))?;
    Ok((done, cache))
}

/// Ends the progress, prints the output and the Dockerfile lines of a failed step, and returns the rest of the error.
fn report_failure(error: build_client::Error, progress: &mut BuildProgress) -> Error {
    progress.finish();

    // In JSON mode, the whole message belongs in the error's object.
    if style() != Style::Json
        && let build_client::Error::Request(status) = &error
        && let Some((context, summary)) = build_client::failure::split_failure(status)
    {
        eprintln!("{context}");
        return tonic::Status::with_metadata(status.code(), summary, status.metadata().clone()).into();
    }
    error.into()
}

/// Returns which of the user's git credentials `ADD` may use.
///
/// As with BuildKit, the user must opt in with `--ssh`, and HTTP gets only the `GIT_AUTH_*` secrets. Otherwise a
/// hostile Dockerfile could copy any of the user's private repositories and exfiltrate it in a `RUN`.
fn git_access(start: &BuildStart) -> Access {
    Access { ssh: !start.ssh.is_empty(), http: false }
}

/// The user's registry logins and SSH agents.
struct UserKeyring {
    agents: Vec<SshAgent>,
}

impl Keyring for UserKeyring {
    fn credentials(&self, image: &Reference) -> build_client::Result<Option<Credentials>> {
        registry::credentials(image).map_err(build_client::Error::input)
    }

    fn call_agent(&self, id: &str, message: &[u8]) -> build_client::Result<Vec<u8>> {
        let agent = self.agents.iter().find(|agent| agent.id == id);
        let agent = agent.ok_or_else(|| build_client::Error::Input(format!("unknown SSH agent {id:?}")))?;
        agent.request(message).map_err(build_client::Error::input)
    }
}
