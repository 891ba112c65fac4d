//! RPCs that contact a registry: pull, push, login and resolving a tag to a digest.

use std::time::Duration;

use api::image as wire;
use image::catalog::Origin;
use image::store::{Provenance, TagInfo};
use oci::manifest::{ImageConfig, Platform};
use oci::reference::DEFAULT_DOMAIN;
use oci::{Digest, Reference};
use registry::{
    Credentials, Event, LayerState, PullRequest, PushOptions, PushRequest, RemoteRef, Reporter, Resolved,
    TransferResult,
};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::service::{ImagesService, ResponseStream};
use super::{blocking, now_seconds, platform};
use crate::Error;
use crate::images::{credentials, is_cluster_image, may_use_tag};

/// Timeout for resolving a tag at its registry.
const RESOLVE_TIMEOUT: Duration = Duration::from_secs(15);
/// Number of progress events buffered for a slow client.
const CHANNEL_CAPACITY: usize = 64;
/// Maximum number of images that a client can push as one index.
const PLATFORMS_MAX: usize = 64;

pub async fn pull(
    service: &ImagesService,
    request: wire::PullRequest,
) -> Result<ResponseStream<wire::Progress>, Status> {
    let origin = match request.origin() {
        wire::PullOrigin::User => Origin::User,
        wire::PullOrigin::Service => Origin::Service,
        wire::PullOrigin::Project => Origin::Project,
    };
    let wire::PullRequest { reference, platform: wanted, all_tags, credentials, origin: _ } = request;
    let reference = reference.parse::<Reference>().map_err(Error::from)?;
    if all_tags && (reference.tag().is_some() || reference.digest().is_some()) {
        return Err(Status::invalid_argument("tag can't be used with --all-tags/-a"));
    }

    let wanted = platform(wanted.as_deref())?;
    let registries = service.registries().with_origin(origin);
    let any_architecture = wanted.is_none();
    let request = PullRequest {
        reference,
        all_tags,
        platform: wanted.unwrap_or_else(Platform::host),
        credentials: credentials.map(self::credentials),
        now: now_seconds(),
    };

    let on_success = event_callback(service, "pull", &request.reference, all_tags);
    let service = service.clone();
    if is_cluster_image(&request.reference) {
        if request.all_tags {
            return Err(Status::invalid_argument(
                "--all-tags is not supported when pulling from registry.orca: pull each tag separately",
            ));
        }
        return Ok(stream_progress(service.clone(), on_success, |reporter| async move {
            let node = service.node();
            node.image_sources.pull_from_cluster(&node.images, &node.unpacker, request, &registries, &reporter).await
        }));
    }

    Ok(stream_progress(service.clone(), on_success, |reporter| async move {
        let store = &service.node().images;
        registries
            .with_any_architecture(any_architecture)
            .pull(store, &service.node().unpacker, request, &reporter)
            .await
    }))
}

/// Starts a pull into the build cache. There is no event, because the node's images do not change.
pub fn pull_to_cache(service: &ImagesService, request: PullRequest, key: Digest) -> ResponseStream<wire::Progress> {
    let registries = service.registries().with_build_cache_key(key);
    let node = service.node().clone();
    let work =
        |reporter: Reporter| async move { registries.pull(&node.images, &node.unpacker, request, &reporter).await };
    stream_progress(service.clone(), || (), work)
}

pub async fn push(
    service: &ImagesService,
    mut request: wire::PushRequest,
) -> Result<ResponseStream<wire::Progress>, Status> {
    if request.images.len() > PLATFORMS_MAX || (request.all_tags && !request.images.is_empty()) {
        return Err(Status::invalid_argument(format!(
            "a push takes either all tags or at most {PLATFORMS_MAX} images"
        )));
    }

    let access = service.access();
    let name = request.reference.parse::<Reference>().map_err(Error::from)?;
    access.check_push(&name, !request.images.is_empty()).await?;

    for image in &mut request.images {
        let source = access.source(std::mem::take(image)).await?;
        let store = service.node().images.clone();
        *image = blocking("looking up an image", move || Ok(store.get(&source)?.id.to_string())).await?;
    }
    start_push(service, request, PushOptions::default())
}

/// Starts a push without checking the client's access to its name and images.
pub fn start_push(
    service: &ImagesService,
    request: wire::PushRequest,
    options: PushOptions,
) -> Result<ResponseStream<wire::Progress>, Status> {
    let wire::PushRequest { reference, all_tags, credentials, platform: wanted, images } = request;
    let reference = reference.parse::<Reference>().map_err(Error::from)?;
    if all_tags && reference.tag().is_some() {
        return Err(Status::invalid_argument("tag can't be used with --all-tags/-a"));
    }

    let platform = platform(wanted.as_deref())?;
    let credentials = credentials.map(self::credentials);
    let on_success = event_callback(service, "push", &reference, all_tags);
    let images = images.iter().map(|id| id.parse::<Digest>()).collect::<Result<Vec<_>, _>>().map_err(Error::from)?;
    let request = PushRequest { reference, all_tags, platform, images, credentials, options };
    let service = service.clone();

    if is_cluster_image(&request.reference) {
        if request.all_tags {
            return Err(Status::invalid_argument(
                "--all-tags is not supported when pushing to registry.orca: push each tag separately",
            ));
        }
        return Ok(stream_progress(service.clone(), on_success, |reporter| async move {
            let node = service.node();
            node.image_sources.push_to_cluster(&node.images, request, service.access().writer(), &reporter).await
        }));
    }

    Ok(stream_progress(service.clone(), on_success, |reporter| async move {
        service.registries().push(&service.node().images, request, &reporter).await
    }))
}

pub async fn login(service: &ImagesService, request: wire::LoginRequest) -> Result<wire::LoginResponse, Status> {
    let wire::LoginRequest { registry, credentials } = request;
    let credentials = credentials.ok_or_else(|| Status::invalid_argument("a login needs credentials"))?;
    let domain = if registry.is_empty() { DEFAULT_DOMAIN } else { &registry };
    let token = service.registries().login(domain, self::credentials(credentials)).await.map_err(Error::from)?;
    Ok(wire::LoginResponse { identity_token: token })
}

pub async fn get_registries(
    service: &ImagesService,
    _: wire::GetRegistriesRequest,
) -> Result<wire::GetRegistriesResponse, Status> {
    let settings = service.registries().settings();
    let proxies = settings.proxies.masked();
    Ok(wire::GetRegistriesResponse {
        mirrors: settings.mirrors.iter().map(ToString::to_string).collect(),
        insecure: settings.insecure.iter().map(ToString::to_string).collect(),
        http_proxy: proxies.http,
        https_proxy: proxies.https,
        no_proxy: proxies.no_proxy,
    })
}

/// Lists the image pulls that this node's tasks are waiting for.
pub async fn list_pulls(service: &ImagesService, _: wire::ListPullsRequest) -> Result<wire::ListPullsResponse, Status> {
    let visible = service.visible();
    let pulls = service.node().image_sources.pulls().list().into_iter();
    let pulls = pulls.filter(|pull| visible.has_name(&pull.image)).map(|pull| {
        let (current, total) = pull.bytes();
        wire::ImagePull { image: pull.image, current, total, from: pull.from, retry_reason: pull.retry_reason }
    });
    Ok(wire::ListPullsResponse { pulls: pulls.collect() })
}

pub async fn resolve(service: &ImagesService, request: wire::ResolveRequest) -> Result<wire::ResolveResponse, Status> {
    let reference = request.reference.parse::<Reference>().map_err(Error::from)?;
    let credentials = request.credentials.map(self::credentials);
    let found = service.registries().resolve(&reference, credentials.as_ref()).await.map_err(Error::from)?;
    Ok(wire::ResolveResponse { digest: found.digest.to_string() })
}

/// Returns the reference and the platforms that a service should store for an image. An image ID is left unchanged.
pub async fn pin(service: &ImagesService, request: wire::PinRequest) -> Result<wire::PinResponse, Status> {
    let mode = request.mode();
    let wire::PinRequest { image, credentials, mode: _, deployed_image, deployed_platforms, services } = request;
    let stored = service.access().stored_credentials(&services, &image);
    let accounts = Vec::from_iter(credentials.map(self::credentials).into_iter().chain(stored));

    let written = wire::PinResponse { image, platforms: Vec::new(), warning: None };
    let Ok(name) = written.image.parse::<Reference>() else { return Ok(written) };

    // A digest always has the same platforms.
    if name.digest().is_some() && written.image == deployed_image && !deployed_platforms.is_empty() {
        return Ok(wire::PinResponse { platforms: deployed_platforms, ..written });
    }

    let preferred = Preferred::of(&written.image);
    let current = deployed_digest(&deployed_image, &name);
    let unchanged = match current {
        Some(_) => wire::PinResponse { image: deployed_image, platforms: deployed_platforms, warning: None },
        None => written,
    };
    if current.is_some() && mode == wire::PinMode::Changed {
        return Ok(unchanged);
    }

    match digest_and_platforms(service, name.clone(), preferred, current, &accounts).await {
        Ok((_, platforms)) if name.digest().is_some() => Ok(wire::PinResponse { platforms, ..unchanged }),
        Ok((digest, platforms)) if platforms.is_empty() && current == Some(digest) => Ok(unchanged),
        Ok((digest, platforms)) => {
            let image = format!("{}@{digest}", name.with_default_tag().familiar());
            Ok(wire::PinResponse { image, platforms, warning: None })
        }
        Err(status) if mode == wire::PinMode::BestEffort => {
            Ok(wire::PinResponse { warning: Some(status.message().to_owned()), ..unchanged })
        }
        Err(status) => Err(status),
    }
}

/// Returns the digest of `deployed` if that is the reference `written` with a digest appended.
fn deployed_digest(deployed: &str, written: &Reference) -> Option<Digest> {
    let (name, digest) = deployed.split_once('@')?;
    let name = name.parse::<Reference>().ok()?.with_default_tag();
    digest.parse().ok().filter(|_| name == written.clone().with_default_tag())
}

async fn digest_and_platforms(
    service: &ImagesService,
    name: Reference,
    preferred: Preferred,
    current: Option<Digest>,
    accounts: &[Credentials],
) -> Result<(Digest, Vec<String>), Status> {
    let mut found = match name.digest() {
        Some(digest) => Resolved::from(*digest),
        None => resolve_for_cluster(service, name.clone().with_default_tag(), preferred, current, accounts).await?,
    };
    if found.platforms.is_empty() {
        let pinned = name.at_digest(found.digest);
        let platforms = tokio::time::timeout(RESOLVE_TIMEOUT, find_platforms(service, &pinned, accounts)).await;
        found.platforms = platforms.ok().flatten().unwrap_or_default();
    }

    let store = service.node().images.clone();
    let remote = match current.filter(|current| *current != found.digest) {
        Some(current) => service.node().image_sources.resolve_on_peers(&name.at_digest(current)).await,
        None => None,
    };
    let lookup = blocking("inspecting an image", move || {
        let image = found.image.or_else(|| store.image_id_for(&found.digest));
        let is_same = |current: &Digest| image.is_some() && store.image_id_for(current).or(remote) == image;
        // Pushing an image can change its digest without changing its content. Keep the current digest so that the
        // service's tasks are not replaced.
        let digest = current.filter(is_same).unwrap_or(found.digest);
        let platforms = if found.platforms.is_empty() { store.platforms(&digest) } else { found.platforms };
        Ok((digest, platforms))
    });

    let (digest, platforms) = lookup.await?;
    Ok((digest, placement_platforms(&platforms)))
}

fn placement_platforms(platforms: &[Platform]) -> Vec<String> {
    let known = platforms.iter().filter(|platform| !platform.architecture.is_empty());
    known.map(|platform| format!("{}/{}", platform.os, platform.architecture)).collect()
}

/// Combines the results of release builds into one image, and copies it to the other managers.
pub async fn distribute(
    service: &ImagesService,
    request: wire::DistributeRequest,
) -> Result<wire::DistributeResponse, Status> {
    let name = request.name.parse::<Reference>().map_err(Error::from)?.with_default_tag();
    let digests = request.digests.iter().map(|digest| digest.parse::<Digest>());
    let digests = digests.collect::<Result<Vec<_>, _>>().map_err(Error::from)?;
    if name.digest().is_some() || !(1..=PLATFORMS_MAX).contains(&digests.len()) {
        let reason = format!("cannot distribute {name}: expected a tag, and 1 to {PLATFORMS_MAX} digests");
        return Err(Status::invalid_argument(reason));
    }

    let access = service.access();
    access.check_owner(&name)?;
    // The tag moves after the release, when it would be too late to refuse.
    access.check_write(&name).await?;

    let store = service.node().images.clone();
    let sources = &service.node().image_sources;
    let root = match digests.as_slice() {
        // A further tag must not leave a digest in its repository, which would keep the image after the tag has moved.
        [stored] if request.tag => *stored,
        _ => sources.assemble(&store, &name, digests).await?,
    };

    let target = if request.tag { name } else { name.at_digest(root) };
    let warnings = sources.replicate(&store, &target, root, access.writer()).await?;

    let platforms = blocking("inspecting an image", move || Ok(store.platforms(&root))).await?;
    Ok(wire::DistributeResponse { digest: root.to_string(), platforms: placement_platforms(&platforms), warnings })
}

/// Resolves a service's image tag to a digest. Tags on workers are never used.
///
/// An image that was built, loaded or copied on a manager comes first, unless the name has a registry host. A tag that
/// a manager pulled is never used, because it may have moved. `current` is the digest that the service has now.
async fn resolve_for_cluster(
    service: &ImagesService,
    name: Reference,
    preferred: Preferred,
    current: Option<Digest>,
    accounts: &[Credentials],
) -> Result<Resolved, Status> {
    service.access().check_read(&name)?;

    let image = name.familiar();
    if is_cluster_image(&name) {
        let known = service.node().image_sources.resolve_cluster_tag(&service.node().images, &name).await;
        let missing = || Status::not_found(format!("no manager has the image {image}: push it there"));
        return Ok(known.ok_or_else(missing)?.digest.into());
    }

    let known = tag_on_managers(service, &name).await?;
    let own = known.filter(|known| !known.pulled);
    if let Some(own) = own.filter(|_| preferred == Preferred::Managers) {
        return Ok(own.digest.into());
    }

    let reason = match tokio::time::timeout(RESOLVE_TIMEOUT, resolve_with_any(service, &name, accounts)).await {
        Ok(Ok(resolved)) => {
            if let Some(own) = own.filter(|own| own.digest != resolved.digest) {
                check_pushed(service, &name, own, accounts).await?;
            }
            return Ok(resolved);
        }
        Ok(Err(error)) => error.to_string(),
        Err(_) => format!("no response within {} s", RESOLVE_TIMEOUT.as_secs()),
    };

    if let Some(own) = own {
        // An image that arrived after the tag was set may be a later push.
        let is_latest = match current.filter(|current| *current != own.digest) {
            Some(current) => provenance(service, current).await?.is_some_and(|it| it.added <= own.tagged_at),
            None => true,
        };
        if is_latest {
            return Ok(own.digest.into());
        }
    }

    let stored = known.filter(|known| may_use_tag(service.access().requester(), &name, known));
    Err(unresolved(&image, &reason, current.is_some(), stored.map(|stored| stored.digest)))
}

/// Returns the error for a tag that its registry did not resolve. `stored` is a manager's copy, which may be outdated.
fn unresolved(image: &str, reason: &str, is_deployed: bool, stored: Option<Digest>) -> Status {
    if !is_deployed && stored.is_none() {
        return Status::not_found(format!(
            "image {image} was not found on any manager or in its registry: {reason}\n\
             If it was built on a worker, copy it to a manager: orca image copy node:NODE/{image} docker-daemon:{image}"
        ));
    }

    let mut lines = vec![format!("cannot find out which image {image} is now: {reason}")];
    if is_deployed {
        lines.push("To keep the images that a stack runs, deploy it with --resolve-image changed".to_owned());
    }
    lines.extend(stored.map(|digest| format!("To use a manager's copy, which may be older, write {image}@{digest}")));
    Status::failed_precondition(lines.join("\n"))
}

/// Fails if the managers' own image `name` is newer than the one in its registry, because the user could mean either.
async fn check_pushed(
    service: &ImagesService,
    name: &Reference,
    own: TagInfo,
    accounts: &[Credentials],
) -> Result<(), Status> {
    let built = provenance(service, own.digest).await?.map_or(own.tagged_at, |it| it.created);
    if created_in_registry(service, name, accounts).await.is_none_or(|pushed| pushed >= built) {
        return Ok(());
    }

    let image = name.familiar();
    Err(Status::failed_precondition(format!(
        "a manager has a newer image {image} than its registry: on that manager, run `orca push {image}` to deploy \
         the newer one, or `orca pull {image}` to deploy the registry's"
    )))
}

/// Whose image a tag means, if both the managers and its registry have one.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Preferred {
    Managers,
    Registry,
}

impl Preferred {
    /// Decides by whether the name was written with a host. `acme/web` may be private, and anyone could register it on
    /// Docker Hub, so that needs `docker.io/acme/web`.
    fn of(written: &str) -> Self {
        let is_elsewhere = written.parse::<Reference>().is_ok_and(|name| name.domain() != DEFAULT_DOMAIN);
        let names_hub = written.split_once('/').is_some_and(|(host, _)| host.ends_with(DEFAULT_DOMAIN));
        if is_elsewhere || names_hub { Self::Registry } else { Self::Managers }
    }
}

/// Looks up the tag of `name` on every manager that responds.
pub async fn tag_on_managers(service: &ImagesService, name: &Reference) -> Result<Option<TagInfo>, Status> {
    let store = service.node().images.clone();
    let wanted = name.clone();
    let local = blocking("looking up an image", move || Ok(store.resolve_tag(&wanted))).await?;
    Ok(preferred_tag(local, service.node().image_sources.resolve_on_managers(name).await))
}

async fn provenance(service: &ImagesService, digest: Digest) -> Result<Option<Provenance>, Status> {
    let store = service.node().images.clone();
    let found = blocking("inspecting an image", move || Ok(store.provenance(&digest))).await?;
    Ok(found)
}

/// Returns when the registry's image `name` was created, in seconds since the Unix epoch.
async fn created_in_registry(service: &ImagesService, name: &Reference, accounts: &[Credentials]) -> Option<i64> {
    model::rfc3339::parse_utc(config_in_registry(service, name, accounts).await?.created.as_deref()?)
}

/// Returns the configuration of the registry's image `name` for this node's platform.
pub async fn config_in_registry(
    service: &ImagesService,
    name: &Reference,
    accounts: &[Credentials],
) -> Option<ImageConfig> {
    let registries = service.registries();
    let host = Platform::host();
    let logins: Vec<Option<Credentials>> = accounts.iter().cloned().map(Some).chain([None]).collect();
    for credentials in logins {
        let remote = RemoteRef { reference: name.clone(), credentials };
        match tokio::time::timeout(RESOLVE_TIMEOUT, registries.remote_image(&remote, &host)).await.ok()? {
            Err(error) if error.is_denial() => {}
            done => return ImageConfig::parse(&name.familiar(), &done.ok()?.config).ok(),
        }
    }
    None
}

/// Asks the managers, and then the registry, for the platforms of an image that is named by its digest.
async fn find_platforms(service: &ImagesService, name: &Reference, accounts: &[Credentials]) -> Option<Vec<Platform>> {
    service.access().check_read(name).ok()?;

    let node = service.node();
    let stored = node.image_sources.describe_cluster_image(&node.images, name).await;
    if stored.is_some() || is_cluster_image(name) {
        return stored.map(|(_, platforms)| platforms);
    }

    let logins: Vec<Option<Credentials>> = accounts.iter().cloned().map(Some).chain([None]).collect();
    for credentials in logins {
        match service.registries().describe(&RemoteRef { reference: name.clone(), credentials }).await {
            Err(error) if error.is_denial() => {}
            done => return done.ok().map(|(_, platforms)| platforms),
        }
    }
    None
}

/// Chooses between this manager's tag and that of the others. The local one wins within the same second.
fn preferred_tag(local: Option<TagInfo>, remote: Option<TagInfo>) -> Option<TagInfo> {
    remote.into_iter().chain(local).max_by_key(|tag| (tag.writer, !tag.pulled, tag.tagged_at))
}

/// Resolves `name` at its registry with each of `accounts` in turn, and then anonymously, until one is not denied.
async fn resolve_with_any(
    service: &ImagesService,
    name: &Reference,
    accounts: &[Credentials],
) -> registry::Result<Resolved> {
    let mut denial = None;
    for account in accounts {
        match service.registries().resolve(name, Some(account)).await {
            Err(error) if error.is_denial() => denial = denial.or(Some(error)),
            done => return done,
        }
    }
    service.registries().resolve(name, None).await.map_err(|error| denial.unwrap_or(error))
}

/// Returns a callback that emits the event for a completed pull or push.
fn event_callback(
    service: &ImagesService,
    action: &'static str,
    reference: &Reference,
    all_tags: bool,
) -> impl FnOnce() + Send + use<> {
    let node = service.node().clone();
    let name = if all_tags { reference.clone() } else { reference.clone().with_default_tag() };
    move || node.events.record_image_transfer(action, &name)
}

/// Runs `work` and streams its progress to the client. Calls `on_success` if `work` succeeds. A client disconnect
/// cancels `work`.
fn stream_progress<F>(
    service: ImagesService,
    on_success: impl FnOnce() + Send + 'static,
    work: impl FnOnce(Reporter) -> F,
) -> ResponseStream<wire::Progress>
where
    F: Future<Output = registry::Result<()>> + Send + 'static,
{
    let (events, mut updates) = mpsc::channel(CHANNEL_CAPACITY);
    let work = work(Reporter::new(events));
    let (sender, receiver) = mpsc::channel(CHANNEL_CAPACITY);
    tokio::spawn(async move {
        let forward = async {
            while let Some(event) = updates.recv().await {
                let Some(event) = progress(event) else { continue };
                if sender.send(Ok(wire::Progress { event: Some(event) })).await.is_err() {
                    return;
                }
            }
        };

        let work = async {
            tokio::select! {
                result = work => result.inspect(|()| on_success()),
                () = sender.closed() => Ok(()),
            }
        };

        let (result, ()) = tokio::join!(work, forward);
        if let Err(error) = result {
            let _ = sender.send(Err(service.explain_space(Error::from(error).into()).await)).await;
        }
    });
    ReceiverStream::new(receiver)
}

fn progress(event: Event) -> Option<wire::progress::Event> {
    use wire::progress::Event as Wire;
    Some(match event {
        Event::Sources(_) => return None,
        Event::Message(message) => Wire::Message(message),
        Event::Pulling { repository, tag_or_digest } => Wire::Pulling(wire::PullStarted { repository, tag_or_digest }),
        Event::Layer { digest, state, current, total, detail } => {
            let digest = digest.to_string();
            let state = layer_state(state).into();
            Wire::Layer(wire::LayerProgress { digest, state, current, total, detail })
        }
        Event::Done(TransferResult { reference, digest, changed, id, size }) => {
            let digest = digest.to_string();
            let id = id.to_string();
            Wire::Done(wire::TransferDone { reference, digest, changed, id, size })
        }
    })
}

fn layer_state(state: LayerState) -> wire::LayerState {
    match state {
        LayerState::Preparing => wire::LayerState::Preparing,
        LayerState::Waiting => wire::LayerState::Waiting,
        LayerState::Downloading => wire::LayerState::Downloading,
        LayerState::Downloaded => wire::LayerState::Downloaded,
        LayerState::Extracting => wire::LayerState::Extracting,
        LayerState::Pulled => wire::LayerState::Pulled,
        LayerState::Exists => wire::LayerState::Exists,
        LayerState::Pushing => wire::LayerState::Pushing,
        LayerState::Pushed => wire::LayerState::Pushed,
        LayerState::Mounted => wire::LayerState::Mounted,
        LayerState::Retrying => wire::LayerState::Retrying,
    }
}

#[cfg(test)]
mod tests {
    use image::catalog::Writer;

    use super::*;

    #[test]
    fn only_a_written_host_puts_the_registry_first() {
        for name in ["ghcr.io/acme/web", "localhost:5000/web", "docker.io/acme/web", "index.docker.io/acme/web"] {
            assert_eq!(Preferred::of(name), Preferred::Registry, "{name}");
        }
        for name in ["web", "acme/web:1"] {
            assert_eq!(Preferred::of(name), Preferred::Managers, "{name}");
        }
    }

    #[test]
    fn newest_tag_wins_on_every_manager_unless_it_is_pulled_or_a_deployers() {
        let digest = format!("sha256:{}", "a".repeat(64)).parse().unwrap();
        let old = TagInfo { digest, pulled: false, tagged_at: 1, writer: Writer::Admin };
        let new = TagInfo { tagged_at: 2, ..old };
        let pulled = TagInfo { pulled: true, ..new };
        let deployers = TagInfo { writer: Writer::Deployer, ..new };

        for (winner, loser) in [(new, old), (old, pulled), (old, deployers)] {
            assert_eq!(preferred_tag(Some(winner), Some(loser)), Some(winner));
            assert_eq!(preferred_tag(Some(loser), Some(winner)), Some(winner));
        }
    }

    #[test]
    fn deployed_digest_belongs_only_to_the_same_tag() {
        let pinned = format!("shop:latest@sha256:{}", "a".repeat(64));
        let digest = |deployed: &str, written: &str| deployed_digest(deployed, &written.parse().unwrap());

        assert!(digest(&pinned, "shop").is_some());
        assert!(digest(&pinned, "docker.io/library/shop:latest").is_some());
        assert!(digest(&pinned, "shop:2").is_none());
        assert!(digest(&pinned, &pinned).is_none());
        assert!(digest("shop:latest", "shop").is_none());
    }
}
