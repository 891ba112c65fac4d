//! Decides which images of a project are pulled.

use std::collections::BTreeSet;
use std::time::Duration;

use api::client::Connection;
use client::clock;
use client::images::find_image;
use compose_spec::Service;
use model::Timestamp;

use crate::error::{Error, Result};
use crate::project::LoadedProject;

/// When an image is pulled. The variants are ordered from the least to the most frequent pulling.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum PullPolicy {
    Never,
    Missing,
    OlderThan(Duration),
    Always,
}

impl PullPolicy {
    /// Parses a `pull_policy` value that the loader has already validated. `refresh_after` is the service's
    /// `pull_refresh_after`.
    fn parse(text: Option<&str>, refresh_after: Option<&str>) -> Self {
        const DAY: u64 = 24 * 60 * 60;
        let older_than = |period: &str| model::duration::parse_with_days(period).map_or(Self::Missing, Self::OlderThan);
        match text {
            Some("always") => Self::Always,
            Some("never" | "build") => Self::Never,
            Some("daily") => Self::OlderThan(Duration::from_secs(DAY)),
            Some("refresh") => refresh_after.map_or(Self::Missing, older_than),
            Some("weekly") => Self::OlderThan(Duration::from_secs(7 * DAY)),
            Some(text) => text.strip_prefix("every_").map_or(Self::Missing, older_than),
            None => Self::Missing,
        }
    }

    /// Returns whether the image must be pulled. `pulled_at` is when it was last pulled, or `None` if it is missing.
    fn should_pull(self, pulled_at: Option<Timestamp>, now: Timestamp) -> bool {
        match (self, pulled_at) {
            (Self::Always, _) => true,
            (Self::Never, _) => false,
            (_, None) => true,
            (Self::Missing, Some(_)) => false,
            (Self::OlderThan(period), Some(pulled_at)) => now.since(pulled_at) >= period,
        }
    }
}

/// An image that one or more services require.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct RequiredImage {
    /// The first service that requires the image.
    pub service: String,
    pub image: String,
    pub platform: Option<String>,
    pub policy: PullPolicy,
}

/// The flags that determine what `up`, `create` and `run` pull and build.
#[derive(Debug, Clone, Copy, Default)]
pub struct ImageOptions {
    /// The `pull_policy` that `--pull` sets for all services.
    pub policy: Option<&'static str>,
    /// Whether `--build` was given.
    pub rebuilds: bool,
    /// Whether to build the services that have a `develop` section, as `watch` does before it starts them.
    pub rebuilds_watched: bool,
    /// Whether not even missing images are built.
    pub no_build: bool,
    pub quiet_pull: bool,
    pub quiet_build: bool,
}

impl ImageOptions {
    /// Returns whether the command asks for a build of the service, even if its image exists.
    pub(crate) fn forces_build(self, service: &Service<'_>) -> bool {
        self.rebuilds || (self.rebuilds_watched && service.node.get("develop").is_some())
    }

    /// Returns the pull policy of a service's own image, and of the other images that it needs. As in Compose, an image
    /// that can be built is pulled first, unless a build was requested.
    fn policies(self, service: &Service<'_>) -> (PullPolicy, PullPolicy) {
        let declared = self.policy.or(service.text("pull_policy"));
        let builds = declared == Some("build");
        let policy =
            if builds { PullPolicy::Missing } else { PullPolicy::parse(declared, service.text("pull_refresh_after")) };
        (
            if (builds || self.forces_build(service)) && is_buildable(service) { PullPolicy::Never } else { policy },
            policy,
        )
    }

    pub(crate) fn required_images(self, loaded: &LoadedProject, keys: &BTreeSet<&str>) -> Vec<RequiredImage> {
        let mut needs = required_images(loaded, keys, |service| self.policies(service));
        // An image that is about to be built is not pulled for another service either.
        let is_rebuilt = |image: &str| {
            builders(loaded, keys, image).any(|it| it.image().is_none() || self.policies(&it).0 == PullPolicy::Never)
        };
        needs.retain(|need| !is_rebuilt(&need.image));
        needs
    }
}

fn is_buildable(service: &Service<'_>) -> bool {
    service.node.get("build").is_some()
}

/// Returns the services in `keys` that build `image`.
pub fn builders<'a>(
    loaded: &'a LoadedProject,
    keys: &'a BTreeSet<&str>,
    image: &'a str,
) -> impl Iterator<Item = Service<'a>> {
    let untagged = |name: &str| name.strip_suffix(":latest").unwrap_or(name).to_owned();
    let services = loaded.project.services().filter(|service| keys.contains(service.name) && is_buildable(service));
    services.filter(move |service| untagged(&loaded.project.image_name(*service)) == untagged(image))
}

/// Returns the pull policy that `compose pull` applies to a service. Existing images are pulled again unless `policy`
/// (the `--policy` flag) or the service's `pull_policy` prevents it. As in Compose, the tag `latest` is pulled again
/// even if the policy is `missing`.
pub fn explicit_pull_policy(policy: Option<&str>, service: &Service<'_>) -> PullPolicy {
    let is_latest = |name: &str| {
        name.parse::<oci::Reference>().is_ok_and(|name| name.with_default_tag().familiar().ends_with(":latest"))
    };
    match policy.or(service.text("pull_policy")) {
        Some("missing" | "if_not_present") if !service.image().is_some_and(is_latest) => PullPolicy::Missing,
        Some("never" | "build") => PullPolicy::Never,
        _ => PullPolicy::Always,
    }
}

/// Returns the distinct images that the services in `keys` require. If services share an image, the policy that pulls
/// most often applies. `policies_of` returns the policy for a service's own image, and for its other images.
pub fn required_images(
    loaded: &LoadedProject,
    keys: &BTreeSet<&str>,
    policies_of: impl Fn(&Service<'_>) -> (PullPolicy, PullPolicy),
) -> Vec<RequiredImage> {
    let mut needs: Vec<RequiredImage> = Vec::new();
    for service in loaded.project.services().filter(|service| keys.contains(service.name)) {
        let (own_policy, policy) = policies_of(&service);
        let own = service.image().map(|image| (image.to_owned(), own_policy));
        let platform = loaded.project.platform(service);

        // Images that are mounted as volumes are pulled only if they are missing.
        let mounted = mounted_images(&service).into_iter().map(|image| (image, policy.min(PullPolicy::Missing)));
        let steps = service.list(&["pre_start"]).iter().filter_map(|step| step.get("image")?.as_str());
        let steps = steps.filter(|image| Some(*image) != service.image()).map(|image| (image.to_owned(), policy));
        for (image, policy) in own.into_iter().chain(mounted).chain(steps) {
            match needs.iter_mut().find(|need| need.image == image && need.platform == platform) {
                Some(need) => need.policy = need.policy.max(policy),
                None => needs.push(RequiredImage {
                    service: service.name.to_owned(),
                    image,
                    platform: platform.clone(),
                    policy,
                }),
            }
        }
    }
    needs
}

fn mounted_images(service: &Service<'_>) -> Vec<String> {
    let text =
        |mount: &compose_spec::node::Node, key: &str| mount.get(key).and_then(|node| node.as_str()).map(str::to_owned);
    let mounts = service.node.get("volumes").and_then(|node| node.as_list()).unwrap_or_default();
    let images = mounts.iter().filter(|mount| text(mount, "type").as_deref() == Some("image"));
    images.filter_map(|mount| text(mount, "source")).collect()
}

/// Returns the images that `up` must pull for these services.
///
/// # Errors
/// Fails if an image that may not be pulled is for the wrong platform.
pub async fn plan(
    client: &Connection,
    loaded: &LoadedProject,
    keys: &BTreeSet<&str>,
    pull: ImageOptions,
) -> Result<Vec<RequiredImage>> {
    let needs = pull.required_images(loaded, keys);
    for need in needs.iter().filter(|need| need.policy == PullPolicy::Never) {
        check_platform(client, loaded, need).await?;
    }
    filter_due(client, needs).await
}

/// Fails if the local image of a service is for another platform than the service requires.
async fn check_platform(client: &Connection, loaded: &LoadedProject, need: &RequiredImage) -> Result<()> {
    let RequiredImage { service, image, platform: Some(platform), .. } = need else { return Ok(()) };
    let is_own = loaded.project.service(service).is_some_and(|it| it.image() == Some(image.as_str()));
    let found = find_image(client, image).await?;
    if !is_own || found.is_none_or(|found| matches_platform(&found, Some(platform))) {
        return Ok(());
    }
    let (at, path) = loaded.project.locate(service, &["platform", "image"], "");
    Err(Error::Compose(format!(
        "{at}{path}: image {image} does not match the specified platform; pull it with --platform {platform}"
    )))
}

/// Returns the images whose policy requires a pull now.
pub async fn filter_due(client: &Connection, needs: Vec<RequiredImage>) -> Result<Vec<RequiredImage>> {
    let now = clock::now();
    let mut due = Vec::new();
    for need in needs {
        if need.policy == PullPolicy::Never {
            continue;
        }
        let found = find_image(client, &need.image).await?;
        let matching = found.filter(|found| matches_platform(found, need.platform.as_deref()));
        if need.policy.should_pull(matching.map(|found| Timestamp(found.tagged_at)), now) {
            due.push(need);
        }
    }
    Ok(due)
}

fn matches_platform(image: &api::node::Image, wanted: Option<&str>) -> bool {
    let Some(wanted) = wanted.and_then(|text| text.parse::<oci::manifest::Platform>().ok()) else { return true };
    wanted.accepts(&oci::manifest::Platform::new(&image.os, &image.architecture))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pull_policy_and_image_age_decide_whether_to_pull() {
        let day = 86_400;
        let now = Timestamp(1_000_000 * 1_000_000_000);
        let ago = |seconds: i64| Some(Timestamp(now.0 - seconds * 1_000_000_000));
        for (policy, missing, fresh, old) in [
            (None, true, false, false),
            (Some("missing"), true, false, false),
            (Some("always"), true, true, true),
            (Some("never"), false, false, false),
            (Some("daily"), true, false, true),
            (Some("weekly"), true, false, false),
            (Some("every_12h"), true, false, true),
            (Some("refresh"), true, false, true),
            (Some("every_1d1h"), true, false, false),
        ] {
            let when = PullPolicy::parse(policy, Some("12h"));
            let due = (when.should_pull(None, now), when.should_pull(ago(60), now), when.should_pull(ago(day), now));
            assert_eq!(due, (missing, fresh, old), "{policy:?}");
        }

        let refresh = |period| PullPolicy::parse(Some("refresh"), Some(period));
        let period = Duration::from_secs(604_800 + 172_800 + 10_800 + 240 + 5);
        assert_eq!(refresh("1w2d3h4m5s"), PullPolicy::OlderThan(period));
        for bad in ["", "1", "h", "1y", "99999999999999999999s"] {
            assert_eq!(refresh(bad), PullPolicy::Missing, "{bad}");
        }
    }
}
