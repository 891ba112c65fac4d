//! State shared by all platforms of one build: the Dockerfile, the client and its files, base images, and steps that
//! several platforms need.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use api::image as wire;
use image::build::{Context, Key, redact_url};
use image::dockerfile::{Checks, Dockerfile};
use image::layout::SCHEME;
use image::manifest::Platform;
use image::registry::Place;
use image::store::{CacheRecord, HeldImage, Image, Lease, Scratch};
use image::{Reference, Store};
use model::ContainerSpec;
use tokio::sync::OnceCell;
use tokio_stream::StreamExt;
use wire::build_output::Output;
use wire::progress::Event;

use super::client::{Client, Origin};
use super::exchange::Offered;
use super::failure::{Failure, Result};
use crate::containers::Containers;
use crate::published::is_published;
use crate::service::blocking;
use crate::service::images::{self, ImagesService, Outgoing};
use crate::{Error, clock};

/// A value computed once, by the first task that needs it.
pub type Cell<T> = Arc<OnceCell<T>>;

/// The state of one build, shared by all its platforms.
pub struct Shared {
    service: ImagesService,
    pub(super) containers: Containers,
    pub(super) store: Arc<Store>,
    pub(super) client: Client,
    pub(super) start: wire::BuildStart,
    /// The base spec of every `RUN` container.
    pub(super) template: ContainerSpec,
    pub(super) text: String,
    pub(super) file: Dockerfile,
    pub(super) checks: Checks,
    /// The target platforms, without duplicates.
    pub(super) platforms: Vec<Platform>,
    pub(super) scratch: Scratch,
    /// The build time in seconds since the Unix epoch, or `SOURCE_DATE_EPOCH` if it is set.
    pub(super) now: i64,
    contexts: Mutex<BTreeMap<Origin, Cell<Arc<Context>>>>,
    /// Resolved images, by name and platform.
    images: Mutex<BTreeMap<(String, String), Cell<Image>>>,
    /// Started steps, by cache key and whether the cache may be used.
    steps: Mutex<BTreeMap<(Key, bool), Cell<CacheRecord>>>,
    /// Names of steps without work that have already been reported to the client.
    told: Mutex<BTreeSet<String>>,
    /// Leases that keep created and cached layers until the build ends.
    leases: Mutex<Vec<Lease>>,
    held: Mutex<Vec<HeldImage>>,
    /// The steps available in the `--cache-from` caches, loaded on first use.
    pub(super) offered: OnceCell<Offered>,
}

impl Shared {
    /// Parses the Dockerfile and the build options.
    pub fn new(service: ImagesService, client: Client, mut start: wire::BuildStart) -> Result<Shared> {
        let text = String::from_utf8(std::mem::take(&mut start.dockerfile));
        let text = text.map_err(|_| Failure::invalid(format!("{} is not UTF-8", start.name)))?;
        let file = Dockerfile::parse(&text).map_err(|error| Failure::from(error).located(&start.name, &text))?;
        let checks = match start.args.get("BUILDKIT_DOCKERFILE_CHECK") {
            Some(text) => Checks::parse(text).map_err(Failure::invalid)?,
            None => file.directives.check.clone().unwrap_or_default(),
        };
        let template = start.container.take().map(TryInto::try_into).transpose();
        let template = template.map_err(|error: api::Error| Failure::invalid(error.to_string()))?.unwrap_or_default();
        let containers = service.containers().clone();
        let store = containers.images().clone();
        Ok(Shared {
            platforms: platforms(start.platform.as_deref().unwrap_or_default())?,
            scratch: store.scratch()?,
            now: start.source_date_epoch.unwrap_or_else(|| clock::wall().0.div_euclid(1_000_000_000)),
            service,
            containers,
            store,
            client,
            start,
            template,
            text,
            file,
            checks,
            contexts: Mutex::default(),
            images: Mutex::default(),
            steps: Mutex::default(),
            told: Mutex::default(),
            leases: Mutex::default(),
            held: Mutex::default(),
            offered: OnceCell::new(),
        })
    }

    /// Returns the build context for `origin`, requesting its file list from the client on first use.
    pub(super) async fn context(&self, origin: &Origin) -> Result<Arc<Context>> {
        if *origin == Origin::default()
            && let Some(problem) = &self.start.context_problem
        {
            return Err(Failure::invalid(problem.clone()));
        }
        let cell = lock(&self.contexts).entry(origin.clone()).or_default().clone();
        let made = cell.get_or_try_init(|| async {
            let spool = self.scratch.path().join(format!("context-{}", crate::random::bits128()?));
            std::fs::create_dir_all(&spool).map_err(Error::io("create", &spool))?;
            let mut context = Context::new(spool);
            let title = match (origin.remote, origin.name.as_str()) {
                (true, source) => format!("[internal] fetch {}", redact_url(source)),
                (false, "") => "[internal] load build context".to_owned(),
                (false, name) => format!("[context {name}] load files"),
            };
            let step = self.client.begin(title).await?;
            self.client.files(origin, &mut context).await?;
            self.client.end(step, false, None).await?;
            Ok::<_, Failure>(Arc::new(context))
        });
        made.await.cloned()
    }

    /// Returns the image with this name, pulling it if it is not present locally.
    pub(super) async fn image(&self, name: &str, platform: &Platform) -> Result<Image> {
        let key = (name.to_owned(), platform.to_string());
        let cell = lock(&self.images).entry(key).or_default().clone();
        cell.get_or_try_init(|| self.look_up(name, platform)).await.cloned()
    }

    async fn look_up(&self, name: &str, platform: &Platform) -> Result<Image> {
        let layout = name.strip_prefix(SCHEME).and_then(|rest| rest.split_once('/'));
        let shown = match (layout, name.parse::<Reference>()) {
            (Some((_, place)), _) => format!("{SCHEME}{place}"),
            (None, Ok(name)) => name.with_default_tag().to_string(),
            (None, Err(_)) => name.to_owned(),
        };
        let of = if self.platforms.len() > 1 { format!(" for {platform}") } else { String::new() };
        let step = self.client.begin(format!("[internal] load metadata for {shown}{of}")).await?;
        let found = match layout {
            Some((number, _)) => self.laid_out(number, platform).await,
            None => self.named(step, name, platform).await,
        };
        let image = match found {
            Ok(image) => image,
            Err(failure) => {
                self.client.end(step, false, Some(failure.message.clone())).await?;
                return Err(failure);
            }
        };
        lock(&self.held).push(self.store.hold(image.clone()));
        self.client.end(step, false, None).await?;
        Ok(image)
    }

    /// Returns the local image with this name, or pulls it if it is missing or `--pull` is set.
    async fn named(&self, step: u32, name: &str, platform: &Platform) -> Result<Image> {
        let found = if self.start.pull { None } else { self.find(name, platform).await? };
        match found {
            Some(image) => Ok(image),
            None => self.pull(step, name, platform).await,
        }
    }

    async fn find(&self, name: &str, platform: &Platform) -> Result<Option<Image>> {
        let (store, name, platform) = (self.store.clone(), name.to_owned(), platform.clone());
        let found = blocking("looking up an image", move || match store.get(&name) {
            Ok(image) => Ok(Some(image).filter(|image| platform.runs(&image.config.platform()))),
            Err(image::Error::NoSuchImage(_)) => Ok(None),
            Err(error) => Err(error.into()),
        });
        Ok(found.await?)
    }

    /// Pulls an image. An image for another platform is pulled by digest, so that the local tag keeps referring to the
    /// node's platform.
    async fn pull(&self, step: u32, name: &str, platform: &Platform) -> Result<Image> {
        let (credentials, mut reference) = (self.client.credentials(name).await?, name.to_owned());
        if *platform != Platform::host() {
            let named = name.parse::<Reference>()?;
            if is_published(&named) {
                return self.published(named.with_default_tag(), platform).await;
            }
            let place = Place { reference: named.clone(), credentials: credentials.clone().map(images::credentials) };
            let found =
                self.containers.sources().registries().remote_image(&place, platform).await.map_err(Error::from)?;
            reference = named.at_digest(found.manifest.descriptor.digest).to_string();
        }
        let wanted = Some(platform.to_string());
        let request =
            wire::PullRequest { reference: reference.clone(), platform: wanted, all_tags: false, credentials };
        self.followed(step, images::pull(&self.service, request).await?).await?;
        let missing = || Failure::invalid(format!("{name}: not found for {platform}"));
        self.find(&reference, platform).await?.ok_or_else(missing)
    }

    /// Resolves a cluster registry image for another platform. All platforms of the image are fetched, which managers
    /// already have.
    async fn published(&self, name: Reference, platform: &Platform) -> Result<Image> {
        let sources = self.containers.sources();
        let known = match name.digest() {
            Some(digest) => Some(*digest),
            None => sources.published(&self.store, &name).await.map(|known| known.digest),
        };
        let top = known.ok_or_else(|| Failure::invalid(format!("{}: no manager has this image", name.familiar())))?;
        let (store, wanted) = (self.store.clone(), platform.clone());
        if !blocking("looking for an image", move || Ok(store.has_for(&top, &wanted))).await? {
            let peers = sources.neighbours().peers();
            let gathered = sources.registries().gather(&self.store, &name.at_digest(top), &peers).await;
            gathered.map_err(Error::from)?.into_iter().for_each(|lease| self.keep(lease));
        }
        let (store, wanted) = (self.store.clone(), platform.clone());
        Ok(blocking("reading an image", move || Ok(store.image_for(&name, &top, &wanted)?)).await?)
    }

    /// Pushes the local image `name`, or an index of `images` if there are several. Returns the digest in the registry.
    pub(super) async fn push(&self, step: u32, name: &str, images: Vec<String>) -> Result<Option<String>> {
        let (reference, credentials) = (name.to_owned(), self.client.credentials(name).await?);
        let request = wire::PushRequest { reference, credentials, images, ..wire::PushRequest::default() };
        self.followed(step, images::push(&self.service, request).await?).await
    }

    /// Forwards layer progress to the client. Returns the digest of the last completed image.
    async fn followed(&self, step: u32, mut news: Outgoing<wire::Progress>) -> Result<Option<String>> {
        let mut digest = None;
        while let Some(progress) = news.next().await {
            match progress?.event {
                Some(Event::Layer(layer)) => {
                    self.client.tell(Output::Layer(wire::BuildLayer { step, layer: Some(layer) })).await?;
                }
                Some(Event::Done(done)) => digest = Some(done.digest),
                Some(Event::Message(_)) | None => {}
            }
        }
        Ok(digest)
    }

    /// Returns the cell for a step's result, which ensures that identical steps run only once.
    pub(super) fn under_way(&self, key: Key, cached: bool) -> Cell<CacheRecord> {
        lock(&self.steps).entry((key, cached)).or_default().clone()
    }

    /// Reports a step that needs no work, once for all platforms.
    pub(super) async fn mention(&self, name: String) -> Result<()> {
        if lock(&self.told).insert(name.clone()) {
            let step = self.client.begin(name).await?;
            self.client.end(step, true, None).await?;
        }
        Ok(())
    }

    /// Protects leased content from garbage collection until the build ends.
    pub(super) fn keep(&self, lease: Lease) {
        lock(&self.leases).push(lease);
    }

    /// Keeps an image that is private to this build available until the build ends, and returns its ID.
    pub(super) fn hold(&self, image: Image) -> String {
        let held = self.store.hold(image);
        let id = held.id().to_string();
        lock(&self.held).push(held);
        id
    }
}

/// Parses `--platform`. An empty value selects the node's platform.
fn platforms(text: &str) -> Result<Vec<Platform>> {
    if text.is_empty() {
        return Ok(vec![Platform::host()]);
    }
    let mut platforms: Vec<Platform> = Vec::new();
    for text in text.split(',') {
        let platform = text.trim().parse::<Platform>()?.normal();
        if !platforms.contains(&platform) {
            platforms.push(platform);
        }
    }
    Ok(platforms)
}

pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn platforms_are_normal_and_each_once() {
        let read = |text: &str| platforms(text).unwrap().iter().map(ToString::to_string).collect::<Vec<_>>();
        assert_eq!(
            read("linux/amd64, linux/arm64/v8,linux/x86_64,linux/arm"),
            ["linux/amd64", "linux/arm64", "linux/arm/v7"]
        );
        assert_eq!(read(""), [Platform::host().to_string()]);
        assert!(platforms("linux/amd64,").is_err());
    }
}
