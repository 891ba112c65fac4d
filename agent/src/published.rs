//! The built-in cluster registry, `registry.orca`. The managers store its images and serve them to all nodes.
//!
//! A push makes every manager replicate the image from any node that has it. Removing a tag on one manager removes it
//! on all of them. A pull asks the managers which digest the tag refers to. A manager that was offline or newly
//! promoted catches up with the others.

use std::sync::Arc;
use std::time::Duration;

use http::{Method, StatusCode, Uri};
use image::catalog::{Meaning, Users, missed};
use image::reference::CLUSTER_DOMAIN;
use image::registry::serve::node::Asker;
use image::registry::serve::route::{self, Route, Wanted};
use image::registry::serve::{Answer, answer};
use image::registry::{Done, Error, Event, NAMESPACE, PullRequest, PushRequest, Reporter, Result, SINCE, TAKEN};
use image::store::Known;
use image::{Digest, Reference, Store, Unpacker};

use crate::containers::Containers;
use crate::executor::blocking;
use crate::neighbours::Sources;

/// Interval at which a manager checks the other managers for missed tag changes.
const CATCH_UP: Duration = Duration::from_secs(60);
/// Retry interval used if this node is not a manager, or if not all managers responded.
const AGAIN: Duration = Duration::from_secs(5);

/// Returns whether `name` refers to the cluster registry.
pub fn is_published(name: &Reference) -> bool {
    name.domain() == CLUSTER_DOMAIN
}

fn refused(name: &Reference, reason: &'static str) -> Error {
    Error::Setting { text: name.familiar(), reason }
}

fn now() -> i64 {
    crate::clock::wall().0.div_euclid(1_000_000_000)
}

async fn known_here(store: &Arc<Store>, name: &Reference) -> Option<Known> {
    let (store, name) = (store.clone(), name.clone());
    blocking("looking up an image", move || Ok(store.known(&name))).await.ok().flatten()
}

impl Sources {
    /// Resolves `name` on all managers, including this node if it is one, and returns the newest result.
    pub async fn published(&self, store: &Arc<Store>, name: &Reference) -> Option<Known> {
        let own = if self.neighbours().is_manager() { known_here(store, name).await } else { None };
        let others = self.known_to_managers(name).await;
        own.into_iter().chain(others).max_by_key(|known| (known.named_at, known.digest))
    }

    /// Pushes a local image, with all its platforms, to the other managers under its name.
    ///
    /// # Errors
    /// Fails if this node is not a cluster manager, the reference has a digest, or the image is missing. Managers that
    /// fail to replicate the image are reported as progress messages, not as errors.
    pub async fn publish(&self, store: &Arc<Store>, request: PushRequest, reporter: &Reporter) -> Result<()> {
        let PushRequest { reference, all_tags: _, platform, images, credentials: _ } = request;
        let name = reference.with_default_tag();
        if !self.is_publisher() {
            return Err(refused(
                &name,
                "registry.orca images are stored on the cluster's managers: push from a manager",
            ));
        }
        if name.digest().is_some() {
            return Err(refused(&name, "cannot push a digest reference: specify a tag"));
        }
        let (own, wanted) = (store.clone(), name.clone());
        let look = move || {
            if !images.is_empty() {
                own.unite(&wanted, &images, now())?;
            }
            let known = own.known(&wanted).ok_or_else(|| Error::NotHere(wanted.familiar()))?;
            let text = wanted.to_string();
            platform.map_or(Ok(()), |platform| own.check_platform(&text, &platform))?;
            let size = own.served_manifest(&known.digest).map_or(0, |manifest| manifest.len() as u64);
            Ok::<_, Error>((known.digest, own.get(&text)?.id, size))
        };
        let looked = blocking("looking up an image", move || Ok(look())).await;
        let (digest, id, size) = looked.map_err(|_| Error::Thread("looking up an image"))??;
        let managers = self.neighbours().managers();
        let meaning = Meaning { since: self.later(store, &name).await, digest: Some(digest) };
        store.tag(&name.to_string(), &name, meaning.since)?;
        let mut taken = 1;
        for (address, result) in self.registries().hand_over(&name, &meaning, &managers).await {
            match result {
                Ok(()) => taken += 1,
                Err(error) => {
                    reporter
                        .tell(Event::Message(format!(
                            "Failed to replicate the image to the manager at {address}: {error}"
                        )))
                        .await;
                }
            }
        }
        reporter.tell(Event::Message(format!("{taken} of {} managers have the image", managers.len() + 1))).await;
        reporter.tell(Event::Done(Done { reference: name.to_string(), digest, changed: true, id, size })).await;
        Ok(())
    }

    /// Returns whether this node is a cluster manager, and so accepts pushes to the cluster registry.
    fn is_publisher(&self) -> bool {
        self.neighbours().is_manager() && self.neighbours().is_in_cluster()
    }

    /// Returns a timestamp later than any manager's record for `name`, regardless of clock skew.
    async fn later(&self, store: &Arc<Store>, name: &Reference) -> i64 {
        let (own, others) = (store.clone(), self.registries().published_by(&self.neighbours().managers()).await);
        let own = blocking("listing images", move || Ok(own.published())).await.unwrap_or_default();
        let known = others.iter().chain([&own]).filter_map(|known| known.get(&name.to_string()));
        known.map(|known| known.since + 1).fold(now(), i64::max)
    }

    /// Removes a tag on the other managers after it was removed on this one. Offline managers catch up later.
    pub async fn withdraw(&self, store: &Arc<Store>, name: &Reference) {
        if !self.is_publisher() || name.tag().is_none() || name.digest().is_some() {
            return;
        }
        let meaning = Meaning { since: self.later(store, name).await, digest: None };
        let (own, gone) = (store.clone(), name.clone());
        let noted = blocking("removing an image", move || Ok(own.withdraw(&gone, meaning.since, Users::new)?)).await;
        if let Err(error) = noted {
            tracing::warn!(%name, %error, "failed to record the removal of a tag");
        }
        for (address, result) in self.registries().hand_over(name, &meaning, &self.neighbours().managers()).await {
            if let Err(error) = result {
                tracing::info!(%name, %address, %error, "failed to remove the tag on another manager; it will catch up later");
            }
        }
    }

    /// Pulls an image from the cluster registry and tags it locally.
    ///
    /// # Errors
    /// Fails if no manager has the tag or the image cannot be fetched.
    pub async fn take(
        &self,
        store: &Arc<Store>,
        unpacker: &Unpacker,
        request: PullRequest,
        reporter: &Reporter,
    ) -> Result<()> {
        let name = request.reference.clone().with_default_tag();
        // Keep the tag's original timestamp, so that a later push takes precedence.
        let (known, named_at) = match name.digest() {
            Some(digest) => (*digest, request.now),
            None => {
                let message = "no manager has this image".to_owned();
                let unknown = || Error::ManifestUnknown { reference: name.familiar(), message };
                let known = self.published(store, &name).await.ok_or_else(unknown)?;
                (known.digest, known.named_at)
            }
        };
        let own = format!("{}@{known}", name.name());
        if store.get(&own).is_err() {
            let request = PullRequest { reference: own.parse()?, ..request };
            self.registries().fetch(store, unpacker, request, &self.neighbours().peers(), reporter).await?;
        }
        if name.digest().is_none() {
            store.tag(&own, &name, named_at)?;
        }
        Ok(())
    }
}

/// Handles a replication request from another manager. `PUT
/// …/manifests/TAG?ns=registry.orca&digest=DIGEST&since=SECONDS` replicates the image, and `DELETE` removes the tag.
/// Returns `None` for other requests.
pub async fn take_over(containers: &Containers, asker: Asker, method: &Method, uri: &Uri) -> Option<Answer> {
    let is_removal = method == Method::DELETE;
    if (method != Method::PUT && !is_removal) || route::parameter(uri.query(), NAMESPACE) != Some(CLUSTER_DOMAIN) {
        return None;
    }
    if asker != Asker::Manager {
        return Some(answer::refusal(StatusCode::FORBIDDEN, "DENIED", "only managers publish images"));
    }
    let digest = route::parameter(uri.query(), TAKEN).and_then(|text| text.replace("%3A", ":").parse::<Digest>().ok());
    let (Ok(Route::Manifest { name, reference: Wanted::Tag(tag) }), true) =
        (route::parse(uri.path()), digest.is_none() == is_removal)
    else {
        return Some(answer::refusal(StatusCode::BAD_REQUEST, "UNSUPPORTED", "a tag and a digest are needed"));
    };
    // Managers of the previous version do not send a timestamp.
    let since = route::parameter(uri.query(), SINCE).and_then(|since| since.parse().ok()).unwrap_or_else(now);
    Some(match follow(containers, &format!("{CLUSTER_DOMAIN}/{name}:{tag}"), Meaning { since, digest }).await {
        Ok(()) => answer::bare(if is_removal { StatusCode::ACCEPTED } else { StatusCode::CREATED }),
        Err(error) => answer::refusal(StatusCode::BAD_GATEWAY, "UNKNOWN", &error.to_string()),
    })
}

/// Applies another manager's record for a tag: fetches and tags the image, or removes the tag.
async fn follow(containers: &Containers, name: &str, meaning: Meaning) -> crate::Result<()> {
    let (store, name) = (containers.images().clone(), name.parse::<Reference>()?);
    let Some(digest) = meaning.digest else {
        let containers = containers.clone();
        let removing = move || Ok(store.withdraw(&name, meaning.since, || containers.image_users())?);
        return blocking("removing an image", removing).await.map(drop);
    };
    let peers = containers.sources().neighbours().peers();
    let leases = containers.sources().registries().gather(&store, &name.at_digest(digest), &peers).await?;
    blocking("tagging an image", move || {
        store.adopt(&name, digest, meaning.since)?;
        drop(leases);
        Ok(())
    })
    .await
}

/// Periodically synchronizes cluster registry tags with the other managers while this node is a manager. This is how a
/// new manager gets all images, and how a manager that was offline gets the pushes and removals it missed.
pub async fn catch_up(containers: Containers) {
    loop {
        let is_complete = containers.sources().is_publisher() && caught_up(&containers).await;
        tokio::time::sleep(if is_complete { CATCH_UP } else { AGAIN }).await;
    }
}

/// Synchronizes tags once. Returns whether all other managers responded.
async fn caught_up(containers: &Containers) -> bool {
    let (sources, store) = (containers.sources(), containers.images().clone());
    let managers = sources.neighbours().managers();
    let heard = sources.registries().published_by(&managers).await;
    let is_complete = heard.len() == managers.len() && !managers.is_empty();
    let Ok(own) = blocking("listing images", move || Ok(store.published())).await else { return false };
    for (name, meaning) in missed(&own, heard) {
        match follow(containers, &name, meaning).await {
            Ok(()) => tracing::info!(name, "synchronized a cluster registry tag from another manager"),
            Err(error) => {
                tracing::info!(name, %error, "failed to synchronize a cluster registry tag from another manager")
            }
        }
    }
    is_complete
}
