//! Finds, filters, changes and transfers images.

use api::client::Connection;
use api::files::CommitRequest;
use api::image::{
    BuildCacheEntry, Credentials, LoginRequest, Progress, PruneBuildCacheRequest, PruneRequest, PruneResponse,
    PullRequest, PushRequest, TagRequest,
};
use api::missing::Missing;
use api::node::{Image, InspectImageRequest, RemoveImageRequest, RemoveImageResponse};
use docker_types::convert::image_labels;
use docker_types::filters::{Filters, InvalidFilter};
use model::Timestamp;
use model::time_spec::{self, TimeZone};
use oci::Reference;
use tonic::{Status, Streaming};

/// The filter keys of an image list.
pub const FILTERS: &[&str] = &["before", "dangling", "label", "reference", "since", "until"];

/// Applies all filters except `reference`, which selects names rather than images.
///
/// # Errors
/// Returns `InvalidArgument` for an invalid value, and `NotFound` if `before` or `since` names a missing image.
pub fn select(images: Vec<Image>, filters: &Filters, now: Timestamp) -> Result<Vec<Image>, Status> {
    let dangling = filters.bool_value("dangling").map_err(|error| Status::invalid_argument(error.reason))?;
    let until = filters.values("until").map(|text| {
        let invalid = |error| Status::invalid_argument(format!("invalid filter 'until={text}': {error}"));
        time_spec::parse(text, now, &TimeZone::system()).map(|at| at.0).map_err(invalid)
    });

    // If several times are given, all of them apply.
    let before = filters.values("before").map(|name| reference_time(&images, name)).chain(until);
    let before = before.collect::<Result<Vec<_>, _>>()?;
    let since = filters.values("since").map(|name| reference_time(&images, name)).collect::<Result<Vec<_>, _>>()?;
    let is_match = |image: &Image| {
        let is_named = !image.references.is_empty();
        // An image that is known only by digest matches both `dangling=true` and `dangling=false`.
        dangling.is_none_or(|wanted| if wanted { !is_named } else { is_named || !image.digests.is_empty() })
            && before.iter().all(|time| image.created_at < *time)
            && since.iter().all(|time| image.created_at > *time)
            && (!filters.has("label") || filters.matches_labels(&image_labels(image)))
    };
    Ok(images.into_iter().filter(is_match).collect())
}

/// Returns the creation time of the image named in a `before` or `since` filter.
fn reference_time(images: &[Image], name: &str) -> Result<i64, Status> {
    let familiar = name.parse::<Reference>().map(|name| name.with_default_tag().familiar()).unwrap_or_default();
    let bare = name.trim_start_matches("sha256:");
    let has_name = |image: &&Image| image.references.contains(&familiar) || image.digests.contains(&familiar);
    let has_id = |image: &&Image| !bare.is_empty() && image.id.trim_start_matches("sha256:").starts_with(bare);
    let found = images.iter().find(has_name).or_else(|| images.iter().find(has_id));
    found.map(|image| image.created_at).ok_or_else(|| Status::not_found(format!("No such image: {name}")))
}

/// The filters of a registry search.
#[derive(Debug)]
pub struct SearchFilter {
    automated: Option<bool>,
    official: Option<bool>,
    stars: u64,
}

impl SearchFilter {
    /// The valid filter keys.
    pub const KEYS: &[&str] = &["is-automated", "is-official", "stars"];

    /// Validates the values of `filters`.
    pub fn new(filters: &Filters) -> Result<Self, InvalidFilter> {
        let mut stars = 0;
        for text in filters.values("stars") {
            stars = text.parse::<u64>().map(|count| count.max(stars)).map_err(|_| InvalidFilter {
                filter: format!("stars={text}"),
                reason: format!("invalid filter 'stars={text}': expected a number"),
            })?;
        }
        Ok(Self { automated: filters.bool_value("is-automated")?, official: filters.bool_value("is-official")?, stars })
    }

    /// Returns whether a repository matches. As in Docker, no repository counts as automated.
    pub fn matches(&self, is_official: bool, stars: u64) -> bool {
        self.automated != Some(true) && self.official.is_none_or(|wanted| wanted == is_official) && stars >= self.stars
    }
}

/// Looks up an image on the node. Returns `None` if it is not present.
pub async fn find_image(connection: &Connection, image: &str) -> Result<Option<Image>, Status> {
    match connection.node.clone().inspect_image(InspectImageRequest { image: image.to_owned() }).await {
        Ok(reply) => Ok(Some(reply.into_inner())),
        Err(status) if Missing::Image.is_cause_of(&status) => Ok(None),
        Err(status) => Err(status),
    }
}

/// Gives the image `source` the additional name `target`.
///
/// # Errors
/// Returns `InvalidArgument` for the repository `sha256`, as Docker does.
pub async fn tag(client: &Connection, source: String, target: String) -> Result<(), Status> {
    if target.parse::<Reference>().is_ok_and(|name| name.familiar_name() == "sha256") {
        let reason = "the repository cannot be named sha256: its tags would look like image IDs";
        return Err(Status::invalid_argument(reason));
    }
    client.images.clone().tag(TagRequest { source, target }).await.map(drop)
}

/// Creates an image from a container, and returns its ID.
pub async fn commit(client: &Connection, request: CommitRequest) -> Result<String, Status> {
    Ok(client.files.clone().commit(request).await?.into_inner().id)
}

/// Removes a tag, and the image with its last tag, if it matches one of `platforms`. An empty list matches any.
pub async fn remove(
    client: &Connection,
    image: &str,
    force: bool,
    platforms: &[String],
) -> Result<RemoveImageResponse, Status> {
    let mut rest = platforms.iter();
    loop {
        let request = RemoveImageRequest { image: image.to_owned(), force, platform: rest.next().cloned() };
        let reply = client.node.clone().remove_image(request).await;
        if reply.is_ok() || rest.as_slice().is_empty() {
            return Ok(reply?.into_inner());
        }
    }
}

/// Removes the dangling images that match `filters`, or with `all` the unused ones. `until` is in Unix seconds.
pub async fn prune(client: &Connection, all: bool, filters: Vec<String>) -> Result<PruneResponse, Status> {
    Ok(client.images.clone().prune(PruneRequest { all, filters }).await?.into_inner())
}

/// Removes and returns the build cache entries that `request` selects.
pub async fn prune_build_cache(
    client: &Connection,
    request: PruneBuildCacheRequest,
) -> Result<Vec<BuildCacheEntry>, Status> {
    Ok(client.builder.clone().prune_build_cache(request).await?.into_inner().entries)
}

/// Starts a pull. Dropping the stream cancels it.
pub async fn pull(client: &Connection, request: PullRequest) -> Result<Streaming<Progress>, Status> {
    Ok(client.images.clone().pull(request).await?.into_inner())
}

/// Starts a push. Dropping the stream cancels it.
pub async fn push(client: &Connection, request: PushRequest) -> Result<Streaming<Progress>, Status> {
    Ok(client.images.clone().push(request).await?.into_inner())
}

/// Verifies credentials with a registry. Returns the identity token that replaces them, if it issues one.
pub async fn login(client: &Connection, registry: String, auth: Option<Credentials>) -> Result<Option<String>, Status> {
    let reply = client.images.clone().login(LoginRequest { registry, credentials: auth }).await?.into_inner();
    Ok(reply.identity_token.filter(|token| !token.is_empty()))
}
