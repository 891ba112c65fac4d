//! `orca compose pull`, and the implicit pulls of `up`.

use std::collections::BTreeSet;
use std::time::Duration;

use api::image::{Progress, progress};
use clap::{Args, ValueEnum};
use compose::DryRunStep;
use compose_spec::Service;
use futures::stream::{FuturesUnordered, StreamExt};
use model::Timestamp;
use tokio::sync::mpsc;

use super::project::{LoadMode, LoadedProject, ProjectArgs};
use crate::client::{Client, DaemonTarget};
use crate::clock;
use crate::error::{Error, Result};
use crate::output::{dry_run, options};
use crate::registry::{self, ProgressBars};

/// The number of progress events that can be queued for display.
const QUEUE_CAPACITY: usize = 64;

/// Arguments of `orca compose pull`.
#[derive(Debug, Args)]
pub struct PullArgs {
    /// Ignore images that can be built
    #[arg(long)]
    ignore_buildable: bool,
    /// Pull what is available, and only warn about images that fail
    #[arg(long)]
    ignore_pull_failures: bool,
    /// Also pull services declared as dependencies
    #[arg(long)]
    include_deps: bool,
    /// Apply a pull policy: missing (only images that the node doesn't have) or always
    #[arg(long, value_name = "POLICY", value_parser = ["missing", "always"])]
    policy: Option<String>,
    /// Pull without printing progress information
    #[arg(short, long)]
    quiet: bool,
    /// Services to pull (default: all)
    services: Vec<String>,
}

/// The values of the `--pull` flag of `up`.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, ValueEnum)]
pub enum PullFlag {
    /// Always pull the image
    Always,
    /// Pull the image only if the node doesn't have it
    #[value(alias = "if_not_present")]
    Missing,
    /// Never pull the image
    Never,
    /// Build the image instead of pulling it
    Build,
    /// Use each service's pull_policy
    #[default]
    Policy,
}

/// When an image is pulled. The variants are ordered from the least to the most frequent pulling.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PullPolicy {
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
struct RequiredImage {
    /// The first service that requires the image.
    service: String,
    image: String,
    platform: Option<String>,
    policy: PullPolicy,
}

/// The flags that determine what `up`, `create` and `run` pull.
#[derive(Debug, Clone, Copy)]
pub struct ImplicitPull {
    pub flag: PullFlag,
    /// Whether `--build` was given.
    pub rebuilds: bool,
}

impl ImplicitPull {
    /// Returns the pull policy of a service's own image, and of the other images that it needs. As in Compose, an image
    /// that can be built is pulled first, unless a build was requested.
    fn policies(self, service: &Service<'_>) -> (PullPolicy, PullPolicy) {
        let declared = service.text("pull_policy");
        let builds = self.flag == PullFlag::Build || self.flag == PullFlag::Policy && declared == Some("build");
        let policy = match self.flag {
            _ if builds => PullPolicy::Missing,
            PullFlag::Always => PullPolicy::Always,
            PullFlag::Missing | PullFlag::Build => PullPolicy::Missing,
            PullFlag::Never => PullPolicy::Never,
            PullFlag::Policy => PullPolicy::parse(declared, service.text("pull_refresh_after")),
        };
        (if (builds || self.rebuilds) && is_buildable(service) { PullPolicy::Never } else { policy }, policy)
    }

    fn required_images(self, loaded: &LoadedProject, keys: &BTreeSet<&str>) -> Vec<RequiredImage> {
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
fn builders<'a>(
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
fn explicit_pull_policy(policy: Option<&str>, service: &Service<'_>) -> PullPolicy {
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
fn required_images(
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

/// Pulls the images that `up` requires for these services. A failure is ignored if one of them can build the image.
pub async fn ensure_images(
    client: &Client,
    loaded: &LoadedProject,
    keys: &BTreeSet<&str>,
    pull: ImplicitPull,
    quiet: bool,
) -> Result<()> {
    let needs = pull.required_images(loaded, keys);
    for need in needs.iter().filter(|need| need.policy == PullPolicy::Never) {
        check_platform(client, loaded, need).await?;
    }
    let due = filter_due(client, needs).await?;
    let mut failures = pull_all(client, due, false, !quiet).await;
    failures.retain(|(need, _)| builders(loaded, keys, &need.image).next().is_none());
    fail_if_any(loaded, failures)
}

/// Fails if the local image of a service is for another platform than the service requires.
async fn check_platform(client: &Client, loaded: &LoadedProject, need: &RequiredImage) -> Result<()> {
    let RequiredImage { service, image, platform: Some(platform), .. } = need else { return Ok(()) };
    let is_own = loaded.project.service(service).is_some_and(|it| it.image() == Some(image.as_str()));
    let found = registry::find_image(&mut client.clone(), image).await?;
    if !is_own || found.is_none_or(|found| matches_platform(&found, Some(platform))) {
        return Ok(());
    }
    let (at, path) = loaded.project.locate(service, &["platform", "image"], "");
    Err(Error::Compose(format!(
        "{at}{path}: image {image} does not match the specified platform; pull it with --platform {platform}"
    )))
}

fn fail_if_any(loaded: &LoadedProject, failures: Vec<(RequiredImage, Error)>) -> Result<()> {
    let describe = |(need, error): (RequiredImage, Error)| {
        let (at, path) = loaded.project.locate(&need.service, &["image", "volumes"], &need.image);
        match error {
            Error::Pull(message) => format!("{at}{path}: {message}"),
            error => format!("{at}{path}: cannot pull {}: {error}", need.image),
        }
    };
    let messages: Vec<String> = failures.into_iter().map(describe).collect();
    if messages.is_empty() { Ok(()) } else { Err(Error::Multiple(messages.join("\n"))) }
}

/// Returns the images that `up` would pull for these services, without pulling them.
pub async fn images_to_pull(
    client: &Client,
    loaded: &LoadedProject,
    keys: &BTreeSet<&str>,
    pull: ImplicitPull,
) -> Result<BTreeSet<String>> {
    let due = filter_due(client, pull.required_images(loaded, keys)).await?;
    Ok(due.into_iter().map(|need| need.image).collect())
}

/// Runs `orca compose pull`.
pub async fn pull(host: &DaemonTarget, project: &ProjectArgs, args: PullArgs) -> Result<()> {
    let mode = LoadMode {
        services: args.services.clone(),
        no_deps: !args.include_deps,
        no_env_resolution: true,
        ..LoadMode::default()
    };

    let loaded = project.load_with(mode)?;
    let wanted = |service: &Service<'_>| !args.ignore_buildable || service.node.get("build").is_none();
    let keys: BTreeSet<&str> = loaded.project.services().filter(wanted).map(|service| service.name).collect();
    let client = Client::connect_or_start(host).await?;
    let policy = |service: &Service<'_>| explicit_pull_policy(args.policy.as_deref(), service);
    let due =
        filter_due(&client, required_images(&loaded, &keys, |service| (policy(service), policy(service)))).await?;

    if host.dry_run {
        let images: BTreeSet<String> = due.into_iter().map(|need| need.image).collect();
        dry_run::print(images.into_iter().map(|image| DryRunStep::new("Image", image, "Pulled")));
        return Ok(());
    }

    let mut skipped = ProgressBars::compose(args.quiet, false);
    for service in loaded.project.services() {
        let reason = match service.image() {
            None => "Skipped No image to be pulled",
            Some(image) if due.iter().any(|need| need.image == image) => continue,
            Some(_) if policy(&service) == PullPolicy::Never => "Skipped",
            Some(_) if !keys.contains(service.name) => "Skipped Image can be built",
            Some(_) => "Skipped Image is already present locally",
        };
        skipped.update_line(&service.image().map_or_else(|| service.name.to_owned(), line_id), reason.into(), true);
    }

    let failures = pull_all(&client, due, args.quiet, true).await;
    let buildable = failures.iter().flat_map(|(need, _)| builders(&loaded, &keys, &need.image));
    let buildable: Vec<&str> = buildable.map(|service| service.name).collect();
    if !buildable.is_empty() {
        let services = buildable.join(" ");
        options::warn(&format!(
            "Some service image(s) must be built from source by running:\n    orca compose build {services}"
        ));
    }

    match fail_if_any(&loaded, failures) {
        Err(error) if args.ignore_pull_failures => options::warn(&error.to_string()),
        result => result?,
    }
    Ok(())
}

/// Returns the name of an image's progress line.
fn line_id(image: &str) -> String {
    format!("Image {image}")
}

/// Returns the images whose policy requires a pull now.
async fn filter_due(client: &Client, needs: Vec<RequiredImage>) -> Result<Vec<RequiredImage>> {
    let now = clock::now();
    let mut due = Vec::new();
    for need in needs {
        if need.policy == PullPolicy::Never {
            continue;
        }
        let found = registry::find_image(&mut client.clone(), &need.image).await?;
        let matching = found.filter(|found| matches_platform(found, need.platform.as_deref()));
        if need.policy.should_pull(matching.map(|found| Timestamp(found.tagged_at)), now) {
            due.push(need);
        }
    }
    Ok(due)
}

/// Pulls images concurrently, and returns those that failed.
async fn pull_all(
    client: &Client,
    due: Vec<RequiredImage>,
    quiet: bool,
    shows_layers: bool,
) -> Vec<(RequiredImage, Error)> {
    let mut bars = ProgressBars::compose(quiet, false);
    let (progress_tx, mut progress_rx) = mpsc::channel::<(String, Progress)>(QUEUE_CAPACITY);
    let mut waiting = due.into_iter();
    let mut running = FuturesUnordered::new();
    let mut failures = Vec::new();
    let start_pull = |need: RequiredImage| pull_image(client.clone(), need, progress_tx.clone());

    for need in waiting.by_ref().take(options::max_parallel()) {
        bars.update_line(&line_id(&need.image), "Pulling".into(), true);
        running.push(start_pull(need));
    }

    while !running.is_empty() {
        tokio::select! {
            Some((line, progress)) = progress_rx.recv() => if shows_layers {
                show_progress(&mut bars, &line, &progress);
            },
            Some((need, result)) = running.next() => {
                let status = if result.is_ok() { "Pulled" } else { "Error" };
                bars.update_line(&line_id(&need.image), status.into(), true);
                failures.extend(result.err().map(|error| (need, error)));
                if let Some(need) = waiting.next() {
                    bars.update_line(&line_id(&need.image), "Pulling".into(), true);
                    running.push(start_pull(need));
                }
            }
        }
    }
    failures
}

fn matches_platform(image: &api::node::Image, wanted: Option<&str>) -> bool {
    let Some(wanted) = wanted.and_then(|text| text.parse::<oci::manifest::Platform>().ok()) else { return true };
    wanted.os == image.os && wanted.architecture == image.architecture
}

async fn pull_image(
    mut client: Client,
    need: RequiredImage,
    progress_tx: mpsc::Sender<(String, Progress)>,
) -> (RequiredImage, Result<()>) {
    let line = line_id(&need.image);
    let result = async {
        let request = registry::pull_request(&need.image, need.platform.clone())?;
        let mut stream = client.images.pull(request).await.map_err(pull_error)?.into_inner();
        while let Some(progress) = stream.message().await.map_err(pull_error)? {
            // The receiver outlives this task, so sending cannot fail.
            let _ = progress_tx.send((line.clone(), progress)).await;
        }
        Ok(())
    };

    let result = result.await;
    (need, result)
}

fn pull_error(status: tonic::Status) -> Error {
    if api::failed_pull::is_marked(&status) { Error::Pull(api::client::status_message(&status)) } else { status.into() }
}

fn show_progress(bars: &mut ProgressBars, line: &str, progress: &Progress) {
    match &progress.event {
        Some(progress::Event::Layer(layer)) => {
            bars.update_layer(layer);
            if layer.state() == api::image::LayerState::Retrying {
                let why = layer.detail.clone().unwrap_or_default();
                bars.update_line(line, format!("Retrying: {why}"), true);
            }
        }
        Some(progress::Event::Message(_) | progress::Event::Pulling(_) | progress::Event::Done(_)) | None => {}
    }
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
