//! Finds the inputs of a build: the Dockerfile, the contexts and the external caches.
//!
//! No option ever names a path on this host. Inputs come from the request, the client's session or the network.

use std::collections::BTreeMap;
use std::path::Path;

use api::image::BuildStart;
use image::layout::SCHEME;

use super::job::Job;
use super::llb::{self, Input};
use super::options::{text, unsupported, with_prefix};
use super::proto::{Backend, SolveRequest};
use super::session::{Client, ClientImage, Directory};
use super::state::Frontend;
use super::transfer::{blocking, receive_archive};
use crate::client::{
    BuildContext, BuildSources, DOCKERFILE, Dockerfile, Error, ImageSource, LazyContext, Remote, Resources, Result,
    Session, archive_ignore_rules, keeps_git_dir, lowercase_fallback,
};
use crate::dockerfile::IgnoreRules;

/// The start of the URL of a context that the client uploads through its session.
const UPLOAD_URL: &str = "http://buildkit-session/";
/// The maximum number of named contexts. Each may hold temporary files open.
const CONTEXTS_MAX: usize = 256;

/// Loads the inputs that `request` names. `body` is the context, if it came with the request.
pub async fn load(
    frontend: &Frontend,
    request: &SolveRequest,
    client: Client,
    start: BuildStart,
    body: Option<BuildContext>,
) -> Result<Job> {
    let mut loader =
        Loader { sources: Sources { frontend, request, client }, start, contexts: BTreeMap::new(), images: Vec::new() };
    loader.add_main_context(body).await?;
    for cache in request.caches.as_ref().map_or(&[][..], |caches| &caches.imports) {
        loader.add_cache(cache)?;
    }

    let named = with_prefix(&request.attrs, "context:");
    if named.len() > CONTEXTS_MAX {
        return Err(Error::Input(format!("a build may have at most {CONTEXTS_MAX} named contexts")));
    }

    for (name, source) in named {
        loader.add_named_context(name.to_ascii_lowercase(), source).await?;
    }

    let Loader { sources: Sources { client, .. }, start, contexts, images } = loader;
    let resources = Resources { contexts, images, keyring: Box::new(client.clone()), fetcher: client.fetcher.clone() };
    let session = Session::new(&frontend.engine, resources).await?;
    Ok(Job { engine: frontend.engine.clone(), client, session, start })
}

/// The inputs that have been found so far.
struct Loader<'a> {
    sources: Sources<'a>,
    start: BuildStart,
    contexts: BTreeMap<String, Box<dyn LazyContext>>,
    images: Vec<ImageSource>,
}

impl Loader<'_> {
    async fn add_main_context(&mut self, body: Option<BuildContext>) -> Result<()> {
        let sources = &self.sources;
        let name = self.sources.dockerfile_name();
        let dockerfile = if let Some(body) = body {
            let is_classic = self.start.classic;
            self.add_sources(blocking(move || from_body(body, &name, is_classic)).await?)
        } else if let Some(url) = sources.context_url()? {
            let found = sources.remote_context(&url, keeps_git_dir(&self.start.args)).await?;
            self.add_sources(found)
        } else {
            let (dockerfile, ignore) = sources.local_dockerfile().await?;
            let name = text(&sources.request.attrs, "contextkey").unwrap_or("context");
            self.contexts.insert(String::new(), Box::new(sources.directory(name, ignore).await?));
            dockerfile
        };

        (self.start.name, self.start.dockerfile) = (dockerfile.name, dockerfile.text);
        Ok(())
    }

    fn add_sources(&mut self, sources: BuildSources) -> Dockerfile {
        if let Some(context) = sources.context {
            self.contexts.insert(String::new(), Box::new(context));
        }
        self.start.context_error = sources.no_context_reason;
        sources.dockerfile
    }

    fn add_cache(&mut self, cache: &Backend) -> Result<()> {
        let attr = |key| text(&cache.attrs, key).unwrap_or_default();
        let (name, source) = match cache.kind.as_str() {
            "registry" => (attr("ref"), ImageSource::Registry(attr("ref").parse()?)),
            "local" => (attr("src"), self.sources.layout(format!("local:{}", attr("src")), attr("digest"))?),
            // An inline cache is imported from its image, and other types cause a warning.
            _ => return Ok(()),
        };
        self.start.cache_from.push(name.to_owned());
        self.images.push(source);
        Ok(())
    }

    async fn add_named_context(&mut self, name: String, source: String) -> Result<()> {
        let reference = match self.sources.named_context(source).await? {
            Named::Reference(reference) => reference,
            Named::Files(files) => {
                self.contexts.insert(name.clone(), files);
                String::new()
            }
            Named::Image(image) => {
                self.images.push(image);
                format!("{SCHEME}{}/{name}", self.images.len() - 1)
            }
        };

        self.start.contexts.insert(name, reference);
        Ok(())
    }
}

/// The content of a named context.
enum Named {
    /// An image that the builder finds itself.
    Reference(String),
    Files(Box<dyn LazyContext>),
    Image(ImageSource),
}

/// The places that inputs come from.
struct Sources<'a> {
    frontend: &'a Frontend,
    request: &'a SolveRequest,
    client: Client,
}

impl Sources<'_> {
    fn dockerfile_name(&self) -> String {
        text(&self.request.attrs, "filename").unwrap_or(DOCKERFILE).to_owned()
    }

    /// Returns the URL of the main context, unless that is a directory of the client.
    fn context_url(&self) -> Result<Option<String>> {
        if text(&self.request.attrs, "contextsubdir").is_some() {
            return Err(unsupported("contextsubdir", "name the directory in the context's URL"));
        }
        match self.request.inputs.get("context").map(llb::parse).transpose()? {
            None => Ok(text(&self.request.attrs, "context").map(str::to_owned)),
            Some(Input::Tree(url)) => Ok(Some(url)),
            Some(_) => Err(llb::not_supported()),
        }
    }

    async fn remote_context(&self, url: &str, keep_git_dir: bool) -> Result<BuildSources> {
        let name = self.dockerfile_name();
        let fetcher = self.client.fetcher.clone();
        let dockerfile = match text(&self.request.attrs, "dockerfilekey") {
            Some(_) => Some(self.local_dockerfile().await?.0),
            None => None,
        };

        if let Some(id) = url.strip_prefix(UPLOAD_URL) {
            let tree = receive_archive(self.client.pull_upload(id).await?, &fetcher).await?;
            return blocking(move || BuildSources::from_archive(tree, &name, dockerfile)).await;
        }

        let remote = Remote::require(url, &fetcher)?;
        blocking(move || BuildSources::from_remote(&remote, &name, dockerfile, keep_git_dir, &fetcher)).await
    }

    /// Reads the Dockerfile from the client, and its own ignore file if it has one.
    async fn local_dockerfile(&self) -> Result<(Dockerfile, Option<Vec<u8>>)> {
        let key = text(&self.request.attrs, "dockerfilekey").unwrap_or("dockerfile");
        let directory = self.directory(key, None).await?;
        let name = self.dockerfile_name();
        blocking(move || {
            let ignore = format!("{name}.dockerignore");
            let mut paths = vec![name.clone(), ignore.clone()];
            paths.extend(lowercase_fallback(Path::new(&name)).map(|other| other.display().to_string()));
            let files = directory.read(&paths)?;
            let missing = || Error::Input(format!("failed to read dockerfile: open {name}: no such file or directory"));
            Ok((Dockerfile::find(&files, &name)?.ok_or_else(missing)?, files.read_archive_file(&ignore)?))
        })
        .await
    }

    /// Returns a directory of the client. bake offers one that several targets use in a separate session.
    async fn directory(&self, name: &str, ignore: Option<Vec<u8>>) -> Result<Directory> {
        let client = match text(&self.request.attrs, &format!("local-sessionid:{name}")) {
            Some(session) => self.frontend.client(session, &self.client.fetcher).await?,
            None => self.client.clone(),
        };
        Ok(Directory::new(client, name, ignore))
    }

    fn layout(&self, store: String, digest: &str) -> Result<ImageSource> {
        let root = digest.parse::<oci::Digest>().map_err(Error::input)?;
        Ok(ImageSource::Store(Box::new(ClientImage { client: self.client.clone(), store, root })))
    }

    async fn named_context(&self, source: String) -> Result<Named> {
        let url = match source.split_once(':').unwrap_or_default() {
            ("docker-image", _) => return Ok(Named::Reference(source)),
            ("local", name) => return Ok(Named::Files(Box::new(self.directory(name, None).await?))),
            ("oci-layout", location) => {
                let (name, digest) = location.trim_start_matches('/').split_once('@').unwrap_or_default();
                let store = name.split(':').next().unwrap_or_default();
                return self.layout(format!("oci:{store}"), digest).map(Named::Image);
            }
            ("input", key) => match self.request.inputs.get(key).map(llb::parse).transpose()? {
                Some(Input::Build(id)) => return self.other_build(&id).await,
                Some(Input::Tree(url)) => url,
                _ => return Err(llb::not_supported()),
            },
            _ => source,
        };

        let fetcher = self.client.fetcher.clone();
        blocking(move || Ok(Named::Files(Box::new(Remote::require(&url, &fetcher)?.fetch_tree(&fetcher)?)))).await
    }

    /// Returns the result of another target of a bake, which the client keeps open until this one has been built.
    async fn other_build(&self, id: &str) -> Result<Named> {
        let missing = || Error::Input(format!("build {id}, which is a context of this build, has no result"));
        let solve = self.frontend.state.solves.get(self.frontend.engine.caller(), id).ok_or_else(missing)?;
        let (job, _) = solve.built.get().ok_or_else(missing)?;
        Ok(Named::Image(ImageSource::Store(Box::new(job.image().await?))))
    }
}

/// Finds the Dockerfile in the body of `POST /build`. The classic builder leaves the ignore rules to the client, except
/// for the two files that a client has to send even if they are ignored.
fn from_body(tree: BuildContext, name: &str, is_classic: bool) -> Result<BuildSources> {
    let missing = || Error::Input(format!("Cannot locate specified Dockerfile: {name}"));
    let dockerfile = Dockerfile::find(&tree, name)?.ok_or_else(missing)?;
    let mut ignore = archive_ignore_rules(&tree, name)?;
    if is_classic {
        let files = [model::clean_container_path(&format!("/{name}")), ".dockerignore".to_owned()];
        let ignored = files.iter().filter(|file| ignore.ignores(file.as_bytes()));
        ignore = IgnoreRules::from_patterns(ignored).map_err(Error::Input)?;
    }
    Ok(BuildSources { dockerfile, context: Some(tree.without_ignored(&ignore)), no_context_reason: None })
}
