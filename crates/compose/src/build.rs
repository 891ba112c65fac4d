//! Decides which images of a project are built, and in which order.

use std::collections::{BTreeMap, BTreeSet};

use api::client::Connection;
use client::images::find_image;
use compose_spec::{BuildConfig, Service};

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

    let rebuild = options.rebuilds || options.policy == Some("build");
    let mut to_build = BTreeSet::new();
    for service in loaded
        .project
        .services()
        .filter(|candidate| keys.contains(candidate.name) && candidate.node.get("build").is_some())
    {
        let always = rebuild || service.text("pull_policy") == Some("build");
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
