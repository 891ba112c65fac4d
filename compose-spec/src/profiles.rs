//! Selects services by profile and by name, and prunes the resources that they do not use.

use std::collections::HashSet;

use crate::error::Error;
use crate::project::{Project, Services};
use crate::service::Service;

/// Activates `profiles` and moves the services that they do not enable to `disabled`.
pub fn activate(project: &mut Project, profiles: &[String]) {
    let all: Services = project.services.drain(..).chain(std::mem::take(&mut project.disabled)).collect();
    let inactive = all.iter().filter(|&(name, node)| !Service { name, node }.is_enabled(profiles));
    let inactive: HashSet<String> = inactive.map(|(name, _)| name.clone()).collect();
    for (name, node) in all {
        let enabled = !inactive.contains(&name) && project.main_of(&name).is_none_or(|main| !inactive.contains(main));
        let target = if enabled { &mut project.services } else { &mut project.disabled };
        target.insert(name, node);
    }
    project.profiles = profiles.to_vec();
}

/// Keeps only the named services and, optionally, their dependencies. Naming a service activates its profiles.
/// A group is selected as a whole.
///
/// # Errors
/// Returns [`Error::NoSuchService`] if a named or required service does not exist.
pub fn select(project: &mut Project, names: &[String], with_dependencies: bool) -> Result<(), Error> {
    if names.is_empty() {
        return Ok(());
    }

    let mut names = project.expand(names);
    let mains = Vec::from_iter(names.iter().filter_map(|name| project.main_of(name)).map(str::to_owned));
    names.extend(mains);

    let mut profiles = project.profiles.clone();
    for name in names.iter().filter(|name| !project.services.contains_key(*name)) {
        let Some(node) = project.disabled.get(name) else { return Err(Error::NoSuchService { name: name.clone() }) };
        profiles.extend(Service { name, node }.texts("profiles").map(str::to_owned));
    }

    activate(project, &profiles);
    let mut selected: HashSet<String> = HashSet::new();
    let mut pending: Vec<(String, bool)> = names.iter().map(|name| (name.clone(), true)).collect();
    while let Some((name, required)) = pending.pop() {
        let Some(service) = project.service(&name) else {
            if required {
                return Err(Error::NoSuchService { name });
            }
            continue;
        };
        if !selected.insert(name.clone()) {
            continue;
        }

        let members = project.members_of(&name).into_iter().map(|member| member.name);
        pending.extend(members.chain(project.main_of(&name)).map(|name| (name.to_owned(), true)));
        if with_dependencies {
            pending.extend(service.dependencies().map(|(name, dependency)| (name.to_owned(), dependency.required)));
        }
    }

    for (name, mut node) in std::mem::take(&mut project.services) {
        if selected.contains(&name) {
            let loses_some =
                Service { name: &name, node: &node }.map("depends_on").any(|(it, _)| !selected.contains(it));
            if let Some(declared) = node.get("depends_on").filter(|_| loses_some) {
                project.declared_dependencies.entry(name.clone()).or_insert_with(|| declared.clone());
            }
            if let Some(dependencies) = node.get_mut("depends_on").and_then(|node| node.as_map_mut()) {
                dependencies.retain(|name, _| selected.contains(name));
            }
            project.services.insert(name, node);
        } else {
            project.disabled.insert(name, node);
        }
    }
    Ok(())
}

/// Returns the project as it was before [`select`], or `None` if that has removed no dependency.
pub fn unselected(project: &Project) -> Option<Project> {
    let mut whole = (!project.declared_dependencies.is_empty()).then(|| project.clone())?;
    activate(&mut whole, &project.profiles);

    for (name, declared) in &project.declared_dependencies {
        if let Some(dependencies) = whole.services.get_mut(name).and_then(|node| node.get_mut("depends_on")) {
            dependencies.clone_from(declared);
        }
    }
    Some(whole)
}

/// Drops networks, volumes, secrets, configs and models that no enabled service uses.
pub fn prune(project: &mut Project) {
    let mut used: [HashSet<String>; 5] = Default::default();
    for service in project.services() {
        let [networks, volumes, secrets, configs, models] = &mut used;
        networks.extend(service.networks().map(|(name, _)| name.to_owned()));
        volumes.extend(service.volumes().map(|(name, _)| name.to_owned()));
        for keys in [&["secrets"][..], &["build", "secrets"]] {
            secrets.extend(service.sources(keys).map(|(name, _)| name.to_owned()));
        }
        secrets.extend(crate::routes::secrets(service.node).map(|(name, _)| name.to_owned()));
        secrets.extend(service.variable_secrets().map(|(name, _)| name.to_owned()));
        configs.extend(service.sources(&["configs"]).map(|(name, _)| name.to_owned()));
        models.extend(service.map("models").map(|(name, _)| name.to_owned()));
    }

    let [_, _, secrets, ..] = &mut used;
    secrets.extend(crate::routes::labelled_secrets(project.services.values(), &project.secrets));

    let sections =
        [&mut project.networks, &mut project.volumes, &mut project.secrets, &mut project.configs, &mut project.models];
    for (section, used) in sections.into_iter().zip(used) {
        section.retain(|name, _| used.contains(name));
    }
}
