//! The built-in cluster registry, `registry.orca`. The managers store its images and serve them to all nodes.
//!
//! A push makes every manager replicate the image from any node that has it. Removing a tag on one manager removes it
//! on all of them. A pull asks the managers which digest the tag refers to. A manager that was offline or newly
//! promoted catches up with the others.

use std::sync::Arc;
use std::time::Duration;

use http::{Method, StatusCode, Uri};
use image::catalog::{ImageUsers, Origin, TagRecord, Writer, missed_updates};
use image::store::TagInfo;
use image::{Store, Unpacker};
use oci::manifest::{Descriptor, Platform, declared_media_type};
use oci::reference::CLUSTER_DOMAIN;
use oci::{Digest, Reference};
use registry::server::peer::CallerRole;
use registry::server::route::{self, Route, TagOrDigest};
use registry::server::{HttpResponse, response};
use registry::{
    DEPLOYER_PARAM, DIGEST_PARAM, Error, Event, NAMESPACE_PARAM, PullRequest, PushRequest, Registries, Reporter,
    Result, SERVICE_PARAM, SINCE_PARAM, TransferResult,
};

use super::peers::ImageSources;
use crate::offload::blocking;

/// Interval at which a manager checks the other managers for missed tag changes.
const SYNC_INTERVAL: Duration = Duration::from_secs(60);
/// The delay before the next tag synchronization if this node is not a manager, or if not all managers responded.
const SYNC_RETRY_INTERVAL: Duration = Duration::from_secs(5);

/// Returns whether `name` refers to the cluster registry.
pub fn is_cluster_image(name: &Reference) -> bool {
    name.domain() == CLUSTER_DOMAIN
}

fn invalid_reference(name: &Reference, reason: &'static str) -> Error {
    Error::InvalidSetting { text: name.familiar(), reason }
}

pub(super) fn now() -> i64 {
    crate::clock::wall().0.div_euclid(1_000_000_000)
}

async fn resolve_locally(store: &Arc<Store>, name: &Reference) -> Option<TagInfo> {
    let store = store.clone();
    let name = name.clone();
    blocking("looking up an image", move || Ok(store.resolve_tag(&name))).await.ok().flatten()
}

async fn has_image(store: &Arc<Store>, digest: Option<Digest>) -> bool {
    let store = store.clone();
    let lookup = move || Ok(digest.is_some_and(|digest| store.served_manifest(&digest).is_some()));
    blocking("looking up an image", lookup).await.unwrap_or(false)
}

impl ImageSources {
    /// Resolves `name` on all managers, including this node if it is one. Prefers an admin's tag, then the newest.
    pub async fn resolve_cluster_tag(&self, store: &Arc<Store>, name: &Reference) -> Option<TagInfo> {
        let own = if self.peers().is_manager() { resolve_locally(store, name).await } else { None };
        let others = self.resolve_on_managers(name).await;
        own.into_iter().chain(others).max_by_key(|known| (known.writer, known.tagged_at, known.digest))
    }

    /// Returns the descriptor and the platforms of an image in the cluster registry, if a manager has it.
    pub async fn describe_cluster_image(
        &self,
        store: &Arc<Store>,
        name: &Reference,
    ) -> Option<(Descriptor, Vec<Platform>)> {
        let digest = match name.digest() {
            Some(digest) => *digest,
            None => self.resolve_cluster_tag(store, &name.clone().with_default_tag()).await?.digest,
        };

        let store = store.clone();
        let lookup = move || Ok((store.served_manifest(&digest), store.platforms(&digest)));
        if let Ok((Some(bytes), platforms)) = blocking("inspecting an image", lookup).await {
            return Some((Descriptor::new(&declared_media_type(&bytes), digest, bytes.len() as u64), platforms));
        }
        self.registries().describe_on_peers(&name.at_digest(digest), &self.peers().managers()).await
    }

    /// Pushes a local image, with all its platforms, to the cluster registry by replicating it to the other managers.
    ///
    /// # Errors
    /// Fails if this node is not a cluster manager, the reference has a digest, or the image is missing. Managers that
    /// fail to replicate the image are reported as progress messages, not as errors.
    pub async fn push_to_cluster(
        &self,
        store: &Arc<Store>,
        request: PushRequest,
        writer: Writer,
        reporter: &Reporter,
    ) -> Result<()> {
        let PushRequest { reference, all_tags: _, platform, images, credentials: _, options: _ } = request;
        let name = reference.with_default_tag();
        if !self.is_cluster_manager() {
            return Err(invalid_reference(
                &name,
                "registry.orca images are stored on the cluster's managers: push from a manager",
            ));
        }

        if name.digest().is_some() {
            return Err(invalid_reference(&name, "cannot push a digest reference: specify a tag"));
        }

        let own = store.clone();
        let wanted = name.clone();
        let lookup = move || {
            if !images.is_empty() {
                own.create_index(writer, &wanted, &images, now())?;
            }
            let known = own.resolve_tag(&wanted).ok_or_else(|| Error::NoLocalImage(wanted.familiar()))?;
            let text = wanted.to_string();
            platform.map_or(Ok(()), |platform| own.check_platform(&text, &platform))?;
            let size = own.served_manifest(&known.digest).map_or(0, |manifest| manifest.len() as u64);
            Ok::<_, Error>((known.digest, own.get(&text)?.id, size))
        };

        let lookup_result = blocking("looking up an image", move || Ok(lookup())).await;
        let (digest, id, size) = lookup_result.map_err(|_| Error::Internal("looking up an image"))??;
        let managers = self.peers().managers();
        let since = self.next_timestamp(store, &name).await;
        let record = TagRecord { since, digest: Some(digest), writer, origin: Origin::User };
        store.tag_as(writer, &name.to_string(), &name, record.since)?;

        let mut replicas = 1;
        for (address, result) in self.registries().replicate_tag(&name, &record, &managers).await {
            match result {
                Ok(()) => replicas += 1,
                Err(error) => {
                    reporter
                        .emit(Event::Message(format!(
                            "Failed to replicate the image to the manager at {address}: {error}"
                        )))
                        .await;
                }
            }
        }

        reporter.emit(Event::Message(format!("{replicas} of {} managers have the image", managers.len() + 1))).await;
        reporter
            .emit(Event::Done(TransferResult { reference: name.to_string(), digest, changed: true, id, size }))
            .await;
        Ok(())
    }

    /// Returns whether this node is a cluster manager, and so accepts pushes to the cluster registry.
    fn is_cluster_manager(&self) -> bool {
        self.peers().is_manager() && self.peers().is_in_cluster()
    }

    /// Returns a timestamp later than any manager's record for `name`, regardless of clock skew.
    pub(super) async fn next_timestamp(&self, store: &Arc<Store>, name: &Reference) -> i64 {
        let own = store.clone();
        let others = self.registries().fetch_cluster_tags(&self.peers().managers()).await;
        let own = blocking("listing images", move || Ok(own.published())).await.unwrap_or_default();
        let known = others.iter().chain([&own]).filter_map(|known| known.get(&name.to_string()));
        known.map(|known| known.since + 1).fold(now(), i64::max)
    }

    /// Removes a tag on the other managers after it was removed on this one. Offline managers catch up later.
    pub async fn remove_cluster_tag(&self, store: &Arc<Store>, name: &Reference, writer: Writer) {
        if !self.is_cluster_manager() || name.tag().is_none() || name.digest().is_some() {
            return;
        }

        let since = self.next_timestamp(store, name).await;
        let record = TagRecord { since, digest: None, writer, origin: Origin::User };
        let own = store.clone();
        let removed = name.clone();
        let stored = blocking("removing an image", move || {
            Ok(own.remove_cluster_tag(writer, &removed, record.since, ImageUsers::new)?)
        })
        .await;
        if let Err(error) = stored {
            tracing::warn!(%name, %error, "failed to record the removal of a tag");
        }

        for (address, result) in self.registries().replicate_tag(name, &record, &self.peers().managers()).await {
            if let Err(error) = result {
                tracing::info!(%name, %address, %error, "failed to remove the tag on another manager; it will catch up later");
            }
        }
    }

    /// Pulls an image from the cluster registry and tags it locally.
    ///
    /// # Errors
    /// Fails if no manager has the tag or the image cannot be fetched.
    pub async fn pull_from_cluster(
        &self,
        store: &Arc<Store>,
        unpacker: &Unpacker,
        request: PullRequest,
        registries: &Registries,
        reporter: &Reporter,
    ) -> Result<()> {
        let name = request.reference.clone().with_default_tag();
        // Keep the tag's original timestamp and writer, so that a later push takes precedence.
        let (known, tag) = match name.digest() {
            Some(digest) => (*digest, None),
            None => {
                let message = "no manager has this image".to_owned();
                let unknown = || Error::ManifestUnknown { reference: name.familiar(), message };
                let known = self.resolve_cluster_tag(store, &name).await.ok_or_else(unknown)?;
                (known.digest, Some(known))
            }
        };

        let own = format!("{}@{known}", name.name());
        if store.get(&own).is_err() {
            let request = PullRequest { reference: own.parse()?, ..request };
            registries.fetch(store, unpacker, request, &self.peers().all(), reporter).await?;
        }

        if let Some(tag) = tag {
            store.adopt_tag(&name, &tag)?;
        }
        Ok(())
    }
}

/// Applies the cluster registry tag changes of other managers to this node's image store.
#[derive(Clone)]
pub struct TagReplicator {
    pub store: Arc<Store>,
    pub sources: Arc<ImageSources>,
    /// Returns the images that containers currently use. Removing a tag does not delete those images.
    pub image_users: Arc<dyn Fn() -> ImageUsers + Send + Sync>,
}

impl TagReplicator {
    /// Handles a replication request from another manager. Returns `None` for other requests.
    ///
    /// `PUT …/manifests/TAG?ns=registry.orca&digest=DIGEST&since=SECONDS` replicates the image, and `DELETE` removes
    /// the tag. `deployer=true` marks a deployer's change, and `service=true` a stack's image. A `PUT` may also name
    /// another registry, or a digest in place of the tag.
    pub(super) async fn handle_replication(
        &self,
        caller: CallerRole,
        method: &Method,
        uri: &Uri,
    ) -> Option<HttpResponse> {
        let is_removal = method == Method::DELETE;
        let domain = route::query_param(uri.query(), NAMESPACE_PARAM)?.replace("%3A", ":");
        if method != Method::PUT && !(is_removal && domain == CLUSTER_DOMAIN) {
            return None;
        }

        if caller != CallerRole::Manager {
            return Some(response::error(StatusCode::FORBIDDEN, "DENIED", "only managers publish images"));
        }

        let digest = route::query_param(uri.query(), DIGEST_PARAM)
            .and_then(|text| text.replace("%3A", ":").parse::<Digest>().ok());
        let since = route::query_param(uri.query(), SINCE_PARAM).and_then(|since| since.parse().ok());
        let (Ok(Route::Manifest { name, reference }), Some(since), true) =
            (route::parse(uri.path()), since, digest.is_none() == is_removal)
        else {
            return Some(response::error(
                StatusCode::BAD_REQUEST,
                "UNSUPPORTED",
                "invalid replication request: a tag, a timestamp and a digest are needed",
            ));
        };

        let writer = route::query_param(uri.query(), DEPLOYER_PARAM).map_or(Writer::Admin, |_| Writer::Deployer);
        let origin = route::query_param(uri.query(), SERVICE_PARAM).map_or(Origin::User, |_| Origin::Service);
        let record = TagRecord { since, digest, writer, origin };
        let name = match reference {
            TagOrDigest::Tag(tag) => format!("{domain}/{name}:{tag}"),
            TagOrDigest::Digest(digest) => format!("{domain}/{name}@{digest}"),
        };
        Some(match self.apply_tag_record(&name, record).await {
            Ok(()) => response::from_status(if is_removal { StatusCode::ACCEPTED } else { StatusCode::CREATED }),
            Err(error) => response::error(StatusCode::BAD_GATEWAY, "UNKNOWN", &error.to_string()),
        })
    }

    /// Applies another manager's record for a tag: fetches and tags the image, or removes the tag. A name with a
    /// digest is only fetched.
    async fn apply_tag_record(&self, name: &str, record: TagRecord) -> crate::Result<()> {
        let store = self.store.clone();
        let name = name.parse::<Reference>()?;
        if let Some(digest) = name.digest() {
            return self.sources.keep(&store, &name, *digest, &self.sources.peers().managers()).await;
        }

        let Some(digest) = record.digest else {
            let image_users = self.image_users.clone();
            let removing = move || Ok(store.remove_cluster_tag(record.writer, &name, record.since, || image_users())?);
            return blocking("removing an image", removing).await.map(drop);
        };

        let peers = self.sources.peers().all();
        let leases = self.sources.registries().fetch_all_platforms(&store, &name.at_digest(digest), &peers).await?;
        blocking("tagging an image", move || {
            store.tag_manifest_from(record.origin, record.writer, &name, digest, record.since)?;
            drop(leases);
            Ok(())
        })
        .await
    }

    /// Periodically synchronizes cluster registry tags with the other managers while this node is a manager. This is
    /// how a new manager gets all images, and how a manager that was offline gets the pushes and removals it missed.
    pub async fn run_tag_sync(self) {
        loop {
            let is_complete = self.sources.is_cluster_manager() && self.sync_tags().await;
            tokio::time::sleep(if is_complete { SYNC_INTERVAL } else { SYNC_RETRY_INTERVAL }).await;
        }
    }

    /// Synchronizes tags once. Returns whether all other managers responded.
    async fn sync_tags(&self) -> bool {
        let sources = &self.sources;
        let store = self.store.clone();
        let managers = sources.peers().managers();
        let responses = sources.registries().fetch_cluster_tags(&managers).await;
        let is_complete = responses.len() == managers.len() && !managers.is_empty();
        let Ok(own) = blocking("listing images", move || Ok(store.published())).await else { return false };

        for (name, record) in missed_updates(&own, responses) {
            // This manager copies a stack's image while it is needed, and must not get it back after deleting it.
            if record.origin == Origin::Service && !has_image(&self.store, record.digest).await {
                continue;
            }

            match self.apply_tag_record(&name, record).await {
                Ok(()) => tracing::info!(name, "synchronized a cluster registry tag from another manager"),
                Err(error) => {
                    tracing::info!(name, %error, "failed to synchronize a cluster registry tag from another manager")
                }
            }
        }
        is_complete
    }
}
