//! State shared by all platforms of one build: the Dockerfile, the client and its files, base images, and steps that
//! several platforms need.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;

use agent::Node;
use agent::images::{check_lookup, is_cluster_image};
use agent::offload::blocking;
use agent::server::ImagesService;
use agent::{Error, clock};
use api::image as wire;
use image::Store;
use image::layout::SCHEME;
use image::store::{CacheKey, CacheRecord, Image, Lease, ScratchDir, TempImage};
use model::ContainerSpec;
use oci::Reference;
use oci::manifest::Platform;
use parking_lot::Mutex;
use registry::PullRequest;
use tokio::sync::OnceCell;
use tokio_stream::StreamExt;
use tokio_stream::wrappers::ReceiverStream;
use tonic::{Code, Status};
use wire::build_output::Output;
use wire::progress::Event;

use super::confinement::Confinement;
use super::error::{BuildError, Result};
use super::session::{BuildSession, Origin};
use super::state::StageState;
use crate::dockerfile::{Dockerfile, LintConfig, Options, declared_epoch};
use crate::layer::{Context, KeyWriter};

/// A value computed once, by the first task that needs it.
pub type SharedCell<T> = Arc<OnceCell<T>>;

/// The state of one build, shared by all its platforms.
pub struct BuildJob {
    /// Pulls base images and pushes results, on behalf of the client.
    pub(super) service: ImagesService,
    /// `None` for an admin's build.
    pub(super) confinement: Option<Confinement>,
    pub(super) node: Arc<Node>,
    pub(super) store: Arc<Store>,
    pub(super) client: BuildSession,
    pub(super) start: wire::BuildStart,
    /// The base spec of every `RUN` container.
    pub(super) template: ContainerSpec,
    pub(super) text: String,
    pub(super) file: Dockerfile,
    pub(super) checks: LintConfig,
    /// The target platforms, without duplicates.
    pub(super) platforms: Vec<Platform>,
    pub(super) scratch: ScratchDir,
    /// The build time in seconds since the Unix epoch, or `SOURCE_DATE_EPOCH` if it is set.
    pub(super) now: i64,
    /// The memory that the states of all stages use, in bytes.
    pub(super) stage_bytes: AtomicUsize,
    pub(super) contexts: Mutex<BTreeMap<Origin, SharedCell<Arc<Context>>>>,
    /// Held while files arrive, because they are appended to one file.
    pub(super) transfer: tokio::sync::Mutex<()>,
    /// Resolved images, by name and platform.
    images: Mutex<BTreeMap<(String, String), SharedCell<Image>>>,
    /// Started steps, by cache key and whether the cache may be used.
    steps: Mutex<BTreeMap<(CacheKey, bool), SharedCell<CacheRecord>>>,
    /// Names of the no-op steps that have already been reported to the client.
    reported_steps: Mutex<BTreeSet<String>>,
    /// The cache mounts of steps that may not use the cache, by ID, and whether they could be emptied.
    cleared_mounts: Mutex<BTreeMap<String, SharedCell<bool>>>,
    /// Leases that keep created and cached layers until the build ends.
    leases: Mutex<Vec<Lease>>,
    held_images: Mutex<Vec<TempImage>>,
    /// The steps available in the `--cache-from` caches, loaded on first use.
    pub(super) imported_cache: OnceCell<ImportedCache>,
    /// The steps of the local images that `--cache-from` names, loaded on first use.
    pub(super) image_cache: OnceCell<ImportedCache>,
}

impl BuildJob {
    /// Parses the Dockerfile and the build options.
    pub fn new(
        service: ImagesService,
        client: BuildSession,
        mut start: wire::BuildStart,
        confinement: Option<Confinement>,
    ) -> Result<BuildJob> {
        let bytes = std::mem::take(&mut start.dockerfile);
        let text = String::from_utf8_lossy(&bytes).into_owned();
        let file = Dockerfile::parse_bytes(&bytes)
            .map_err(|error| BuildError::from(error).with_excerpt(&start.name, &text))?;
        let checks = match start.args.get("BUILDKIT_DOCKERFILE_CHECK") {
            Some(text) => LintConfig::parse(text).map_err(BuildError::invalid)?,
            None => file.directives.check.clone().unwrap_or_default(),
        };
        if start.source_date_epoch.is_none() {
            start.source_date_epoch = declared_epoch(&file, &plan_options(&start, Platform::host()));
        }

        let template = start.container.take().map(TryInto::try_into).transpose();
        let template =
            template.map_err(|error: api::Error| BuildError::invalid(error.to_string()))?.unwrap_or_default();
        let node = service.node().clone();
        let store = node.images.clone();

        Ok(BuildJob {
            platforms: parse_platforms(start.platform.as_deref().unwrap_or_default())?,
            scratch: store.scratch()?,
            now: start.source_date_epoch.unwrap_or_else(|| clock::wall().0.div_euclid(1_000_000_000)),
            service,
            confinement,
            node,
            store,
            client,
            start,
            template,
            text,
            file,
            checks,
            stage_bytes: AtomicUsize::new(0),
            contexts: Mutex::default(),
            transfer: tokio::sync::Mutex::default(),
            images: Mutex::default(),
            steps: Mutex::default(),
            reported_steps: Mutex::default(),
            cleared_mounts: Mutex::default(),
            leases: Mutex::default(),
            held_images: Mutex::default(),
            imported_cache: OnceCell::new(),
            image_cache: OnceCell::new(),
        })
    }

    /// Returns those of the result's `names` that the node stores. A deployer's other names are only pushed.
    ///
    /// # Errors
    /// Fails if the client may not set one of the tags.
    pub(super) async fn local_names(&self, names: &[Reference]) -> Result<Vec<Reference>> {
        let access = self.service.access();
        let mut local = Vec::new();
        for name in names {
            if !(self.start.push && access.is_remote_only(name)?) {
                access.check_write(name).await?;
                local.push(name.clone());
            }
        }
        Ok(local)
    }

    /// Moves a cache key into the client's part of the cache. A client can import any result for its keys.
    pub(super) fn own_key(&self, key: CacheKey) -> CacheKey {
        self.confinement.as_ref().map_or(key, |stack| stack.cache_key(&key))
    }

    /// Returns the secret `id`, if the client has it.
    pub(super) async fn secret(&self, id: &str) -> Result<Option<Vec<u8>>> {
        match self.start.secrets.get(id) {
            None if self.start.request_mounts => self.client.secret(id).await,
            given => Ok(given.cloned()),
        }
    }

    /// Returns whether the client has the SSH agent `id`.
    pub(super) async fn has_agent(&self, id: &str) -> Result<bool> {
        let is_listed = self.start.ssh.iter().any(|listed| listed == id);
        Ok(is_listed || (self.start.request_mounts && self.client.has_agent(id).await?))
    }

    /// Returns the image with this name, pulling it if it is not present locally.
    pub(super) async fn image(&self, name: &str, platform: &Platform) -> Result<Image> {
        if name == "scratch" {
            return Ok(Store::assemble(&StageState::scratch(platform, self.now).config, &[])?);
        }

        let key = (name.to_owned(), platform.to_string());
        let cell = self.images.lock().entry(key).or_default().clone();
        cell.get_or_try_init(|| self.load_image(name, platform)).await.cloned()
    }

    async fn load_image(&self, name: &str, platform: &Platform) -> Result<Image> {
        let layout = name.strip_prefix(SCHEME).and_then(|rest| rest.split_once('/'));
        let shown = match (layout, name.parse::<Reference>()) {
            (Some((_, location)), _) => format!("{SCHEME}{location}"),
            (None, Ok(name)) => name.with_default_tag().to_string(),
            (None, Err(_)) => name.to_owned(),
        };

        let suffix = if self.platforms.len() > 1 { format!(" for {platform}") } else { String::new() };
        let step = self.client.start_step(format!("[internal] load metadata for {shown}{suffix}")).await?;
        let found = match layout {
            Some((number, _)) => self.load_oci_layout(number, platform).await,
            None => self.find_or_pull(step, name, platform).await,
        };
        let image = match found {
            Ok(image) => image,
            Err(error) => {
                self.client.finish_step(step, false, Some(error.message.clone())).await?;
                return Err(error);
            }
        };

        self.held_images.lock().push(self.store.add_temp_image(image.clone()));
        self.client.finish_step(step, false, None).await?;
        Ok(image)
    }

    /// Returns the local image with this name, or pulls it if it is missing or `--pull` is set.
    async fn find_or_pull(&self, step: u32, name: &str, platform: &Platform) -> Result<Image> {
        if let Ok(name) = name.parse::<Reference>() {
            self.service.access().check_read(&name)?;
            if let Some(image) = self.built_earlier(name.with_default_tag(), platform).await? {
                return Ok(image);
            }
        }

        let mut found = if self.start.pull { None } else { self.find_local(name, platform).await? };
        if found.is_none() && !self.start.pull && self.start.release.is_some() {
            found = self.find_on_managers(name, platform).await?;
        }
        match found {
            Some(image) => Ok(image),
            None => self.pull(step, name, platform).await,
        }
    }

    /// Returns an image that was built, loaded or tagged on a manager. A pulled tag is left to its registry, which
    /// decides who may use it.
    async fn find_on_managers(&self, name: &str, platform: &Platform) -> Result<Option<Image>> {
        let sources = &self.node.image_sources;
        let name = name.parse::<Reference>()?.with_default_tag();
        let known = if name.digest().is_some() { None } else { sources.resolve_cluster_tag(&self.store, &name).await };
        let Some(known) = known.filter(|known| !known.pulled) else { return Ok(None) };

        let name = name.at_digest(known.digest);
        let described = sources.describe_cluster_image(&self.store, &name).await;
        if described.is_some_and(|(_, platforms)| !platforms.iter().any(|stored| platform.accepts(stored))) {
            return Ok(None);
        }
        self.cluster_image(name, platform).await.map(Some)
    }

    pub(super) async fn find_local(&self, name: &str, platform: &Platform) -> Result<Option<Image>> {
        let store = self.store.clone();
        let name = name.to_owned();
        let platform = platform.clone();
        let requester = self.service.access().requester().clone();
        let get = move || check_lookup(&store, &requester, &name).and_then(|()| store.get(&name));
        let found = blocking("looking up an image", move || match get() {
            Ok(image) => Ok(Some(image).filter(|image| platform.can_run(&image.config.platform()))),
            Err(image::Error::NoSuchImage(_)) => Ok(None),
            Err(error) => Err(error.into()),
        });
        Ok(found.await?)
    }

    /// Pulls an image. As in Docker, only the classic builder tags it. It does not for another platform or for a
    /// deployer, because others use the same tag.
    async fn pull(&self, step: u32, name: &str, platform: &Platform) -> Result<Image> {
        let reference = name.parse::<Reference>()?.with_default_tag();
        let image = if self.start.classic && *platform == Platform::host() && self.confinement.is_none() {
            let credentials = self.client.credentials(name).await?;
            let request = wire::PullRequest {
                reference: name.to_owned(),
                platform: Some(platform.to_string()),
                credentials,
                ..wire::PullRequest::default()
            };
            self.forward_progress(step, self.service.pull_base(request).await?).await?;
            self.find_local(name, platform).await?
        } else if is_cluster_image(&reference) {
            Some(self.cluster_image(reference, platform).await?)
        } else {
            self.pull_to_cache(step, name, reference, platform).await?
        };
        image.ok_or_else(|| BuildError::invalid(format!("{name} was removed right after its pull: build again")))
    }

    /// Updates the build cache's copy of an image, and returns it. Each stack has its own record, so a deployer gets
    /// only an image that the registry once gave to its stack.
    async fn pull_to_cache(
        &self,
        step: u32,
        name: &str,
        reference: Reference,
        platform: &Platform,
    ) -> Result<Option<Image>> {
        let mut key = KeyWriter::new("base image");
        key.field(reference.to_string()).field(platform.to_string());
        let key = self.own_key(key.finish());
        let known = if self.start.pull { None } else { self.cached_base(key).await? };
        if known.is_some() && reference.digest().is_some() {
            return Ok(known);
        }

        let request = PullRequest {
            reference,
            all_tags: false,
            platform: platform.clone(),
            credentials: self.client.credentials(name).await?.map(agent::server::credentials),
            now: self.now,
        };
        match self.forward_progress(step, self.service.pull_to_cache(request, key)).await {
            Ok(_) => self.cached_base(key).await,
            // This is the code of an outage or a rate limit. A refusal and a missing tag have other codes. A release
            // fails instead, because the deployed image may have a newer base than this node's cache.
            Err(error) if error.code == Code::Internal && known.is_some() && self.start.release.is_none() => {
                let text =
                    format!("[Warning] using {name} from an earlier build, which may be outdated: {}", error.message);
                self.client.send(Output::Warning(text)).await?;
                Ok(known)
            }
            Err(error) => Err(error),
        }
    }

    async fn cached_base(&self, key: CacheKey) -> Result<Option<Image>> {
        let store = self.store.clone();
        let found = blocking("reading the build cache", move || Ok(store.cached_base(&key))).await?;
        let Some((image, lease)) = found else { return Ok(None) };
        self.hold_lease(lease);
        Ok(Some(image))
    }

    /// Resolves a cluster registry image without tagging it. If the platform is not stored locally, fetches all
    /// platforms of the image from peers. Managers already store all platforms.
    async fn cluster_image(&self, name: Reference, platform: &Platform) -> Result<Image> {
        let sources = &self.node.image_sources;
        let known = match name.digest() {
            Some(digest) => Some(*digest),
            None => sources.resolve_cluster_tag(&self.store, &name).await.map(|known| known.digest),
        };
        let top =
            known.ok_or_else(|| BuildError::invalid(format!("{}: no manager has this image", name.familiar())))?;
        let store = self.store.clone();
        let wanted = platform.clone();

        if !blocking("looking for an image", move || Ok(store.has_platform(&top, &wanted))).await? {
            let peers = sources.peers().all();
            let gathered = sources.registries().fetch_all_platforms(&self.store, &name.at_digest(top), &peers).await;
            gathered.map_err(Error::from)?.into_iter().for_each(|lease| self.hold_lease(lease));
        }

        let store = self.store.clone();
        let wanted = platform.clone();
        Ok(blocking("reading an image", move || Ok(store.image_for(&name, &top, &wanted)?)).await?)
    }

    /// Pushes `images` as `name`, or the local image `name` if there are none. Returns the digest in the registry.
    pub(super) async fn push(&self, step: u32, name: &str, images: Vec<String>) -> Result<Option<String>> {
        let reference = name.to_owned();
        let credentials = self.client.credentials(name).await?;
        // The client can delay its answer until the name is no longer its own.
        let target = name.parse::<Reference>()?;
        self.service.access().check_push(&target, !images.is_empty()).await?;

        let request = wire::PushRequest { reference, credentials, images, ..wire::PushRequest::default() };
        let annotations = oci::manifest::Annotations::parse(&self.start.annotations)?;
        let options = registry::PushOptions { annotations, by_digest: self.start.push_by_digest };
        self.forward_progress(step, self.service.push_built(request, options)?).await
    }

    /// Forwards layer progress to the client. Returns the digest of the last completed image.
    async fn forward_progress(
        &self,
        step: u32,
        mut updates: ReceiverStream<std::result::Result<wire::Progress, Status>>,
    ) -> Result<Option<String>> {
        let mut digest = None;
        while let Some(progress) = updates.next().await {
            match progress?.event {
                Some(Event::Layer(layer)) => {
                    self.client.send(Output::Layer(wire::BuildLayer { step, layer: Some(layer) })).await?;
                }
                Some(Event::Done(done)) => digest = Some(done.digest),
                Some(Event::Message(_) | Event::Pulling(_)) | None => {}
            }
        }
        Ok(digest)
    }

    /// Returns the cell for a step's result, which ensures that identical steps run only once.
    pub(super) fn step_cell(&self, key: CacheKey, cached: bool) -> SharedCell<CacheRecord> {
        self.steps.lock().entry((key, cached)).or_default().clone()
    }

    /// Empties the cache mount `id`, once for the whole build. Returns `false` if another step was using it.
    pub(super) async fn clear_cache_mount(&self, id: &str) -> Result<bool> {
        let cell = self.cleared_mounts.lock().entry(id.to_owned()).or_default().clone();
        let store = self.store.clone();
        let id = id.to_owned();
        let clear = move || blocking("emptying a cache mount", move || Ok(store.clear_cache_mount(&id)?));
        Ok(*cell.get_or_try_init(clear).await?)
    }

    /// Reports a no-op step to the client as cached. Each step name is reported only once, even if several platforms
    /// share the step.
    pub(super) async fn report_noop_step(&self, name: String) -> Result<()> {
        if self.reported_steps.lock().insert(name.clone()) {
            let step = self.client.start_step(name).await?;
            self.client.finish_step(step, true, None).await?;
        }
        Ok(())
    }

    /// Protects leased content from garbage collection until the build ends.
    pub(super) fn hold_lease(&self, lease: Lease) {
        self.leases.lock().push(lease);
    }

    /// Keeps an image that is private to this build available until the build ends, and returns its ID.
    pub(super) fn hold_image(&self, image: Image) -> String {
        let held = self.store.add_temp_image(image);
        let id = held.id().to_string();
        self.held_images.lock().push(held);
        id
    }
}

/// Returns the options with which the Dockerfile is planned for one platform.
pub(super) fn plan_options(start: &wire::BuildStart, platform: Platform) -> Options {
    Options {
        target: Some(start.target.clone()),
        args: start.args.clone(),
        contexts: start.contexts.keys().map(|name| name.to_ascii_lowercase()).collect(),
        platform,
        host: Platform::host(),
    }
}

/// Parses `--platform`. An empty value selects the node's platform.
fn parse_platforms(text: &str) -> Result<Vec<Platform>> {
    if text.is_empty() {
        return Ok(vec![Platform::host()]);
    }
    let mut platforms: Vec<Platform> = Vec::new();
    for text in text.split(',') {
        let platform = text.trim().parse::<Platform>()?.normalize();
        if !platforms.contains(&platform) {
            platforms.push(platform);
        }
    }
    Ok(platforms)
}

/// The steps available in remote caches, by cache key. Each value is the index of the cache and the step's record.
pub type ImportedCache = BTreeMap<CacheKey, (u32, CacheRecord)>;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn platforms_are_normalized_and_deduplicated() {
        let read = |text: &str| parse_platforms(text).unwrap().iter().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!(
            read("linux/amd64, linux/arm64/v8,linux/x86_64,linux/arm"),
            ["linux/amd64", "linux/arm64", "linux/arm/v7"]
        );
        assert_eq!(read(""), [Platform::host().to_string()]);
        assert!(parse_platforms("linux/amd64,").is_err());
    }
}
