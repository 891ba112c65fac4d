//! Decides which images of a project are built, how, and in which order.

use std::collections::{BTreeMap, BTreeSet};

use api::client::Connection;
use api::image::BuildStart;
use client::images::find_image;
use compose_spec::{BuildConfig, Service};
use model::compose_label;

use crate::error::{Error, Result};
use crate::project::LoadedProject;
use crate::pull::ImageOptions;

/// Returns the services in `keys` whose images must be built.
pub(crate) async fn services_to_build(
    client: &Connection,
    loaded: &LoadedProject,
    keys: &BTreeSet<&str>,
    options: ImageOptions,
) -> Result<BTreeSet<String>> {
    if options.no_build {
        return Ok(BTreeSet::new());
    }

    let rebuild = options.policy == Some("build");
    let mut to_build = BTreeSet::new();
    for service in loaded
        .project
        .services()
        .filter(|candidate| keys.contains(candidate.name) && candidate.node.get("build").is_some())
    {
        let always = rebuild || options.forces_build(&service) || service.text("pull_policy") == Some("build");
        let image = loaded.project.image_name(service);
        if always || find_image(client, &image).await?.is_none() {
            to_build.insert(service.name.to_owned());
        }
    }
    Ok(to_build)
}

/// Returns the build definitions of the selected services in dependency order: a build comes after the builds whose
/// images it uses.
pub fn ordered_builds(
    loaded: &LoadedProject,
    is_selected: impl Fn(&Service<'_>) -> bool,
) -> Result<Vec<(String, BuildConfig)>> {
    let mut wanted: Vec<String> = Vec::new();
    let mut found: BTreeMap<String, BuildConfig> = BTreeMap::new();
    let mut pending: Vec<String> = loaded
        .project
        .services()
        .filter(|service| is_selected(service))
        .map(|service| service.name.to_owned())
        .collect();

    while let Some(name) = pending.pop() {
        if found.contains_key(&name) {
            continue;
        }
        if let Some(build) = loaded.build(&name)? {
            pending.extend(build.depends_on.iter().cloned());
            wanted.push(name.clone());
            found.insert(name, build);
        }
    }

    wanted.sort();
    // A Dockerfile may start from the image of a service that `depends_on` names.
    let by_dependency = compose_spec::dependency_order(&loaded.project).unwrap_or_default();
    wanted.sort_by_key(|name| by_dependency.iter().position(|other| other == name));
    let mut order: Vec<(String, BuildConfig)> = Vec::new();
    while !found.is_empty() {
        let done = |need: &String| !found.contains_key(need);
        let Some(next) =
            wanted.iter().find(|name| found.get(*name).is_some_and(|candidate| candidate.depends_on.iter().all(done)))
        else {
            let names: Vec<&str> = found.keys().map(String::as_str).collect();
            return Err(Error::Compose(format!(
                "circular dependency between the builds of these services: {}",
                names.join(", ")
            )));
        };

        let next = next.clone();
        if let Some(build) = found.remove(&next) {
            order.push((next, build));
        }
    }
    Ok(order)
}

/// Returns whether two builds run the same steps, so that the second finds them all in the cache.
pub fn has_same_steps(one: &BuildConfig, other: &BuildConfig) -> bool {
    let steps = |build: &BuildConfig| BuildConfig {
        image: String::new(),
        tags: Vec::new(),
        labels: BTreeMap::new(),
        warnings: Vec::new(),
        ..build.clone()
    };
    steps(one) == steps(other)
}

/// Options that apply to every build in one invocation.
#[derive(Debug, Default)]
pub struct BuildOptions {
    pub args: BTreeMap<String, String>,
    pub check: bool,
    /// The memory limit of `RUN` instructions, in bytes.
    pub memory: Option<u64>,
    pub no_cache: bool,
    pub pull: bool,
    /// Whether to build every listed platform instead of only the platform that the containers run on.
    pub all_platforms: bool,
}

/// Returns the request that builds a service's image. The caller adds the Dockerfile, the contexts and the SSH agents.
///
/// # Errors
/// Fails if the build does not support the default platform.
pub fn request(
    loaded: &LoadedProject,
    service: &str,
    build: &BuildConfig,
    options: &BuildOptions,
) -> Result<BuildStart> {
    // Loading has already checked the service's own `platform`.
    if let Some(platform) = &build.platform
        && !build.platforms.is_empty()
        && !build.platforms.contains(platform)
    {
        return Err(Error::Compose(format!(
            "services.{service}.build.platforms: must include {platform}, the value of DOCKER_DEFAULT_PLATFORM"
        )));
    }

    let mut args = build.args.clone();
    args.extend(options.args.clone());
    let mut labels = build.labels.clone();
    labels.insert(compose_label::PROJECT.into(), loaded.name().to_owned());
    labels.insert(compose_label::SERVICE.into(), service.to_owned());
    labels.insert(compose_label::VERSION.into(), compose_label::IMPLEMENTED_VERSION.into());

    let mut container = build.container.clone();
    container.resources.limits.memory = options.memory;
    Ok(BuildStart {
        target: build.target.clone().unwrap_or_default(),
        args,
        tags: std::iter::once(&build.image).chain(&build.tags).cloned().collect(),
        labels,
        no_cache: build.no_cache || options.no_cache,
        no_cache_filter: build.no_cache_filter.clone(),
        platform: match build.platforms.as_slice() {
            several if options.all_platforms && !several.is_empty() => Some(several.join(",")),
            _ => build.platform.clone(),
        },
        secrets: build.secrets.iter().map(|(id, data)| (id.clone(), data.reveal().to_vec())).collect(),
        network: build.network.clone(),
        container: Some(container.into()),
        insecure: build.insecure,
        host_network: build.host_network,
        devices: build.devices,
        check: options.check,
        pull: build.pull || options.pull,
        ..BuildStart::default()
    })
}
