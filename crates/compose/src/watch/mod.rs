//! Detects local file changes, and maps them to the actions in `develop.watch`.

mod actions;
mod debounce;
mod rules;
#[cfg(test)]
mod tests;
mod watcher;

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use compose_spec::node::Node;
use compose_spec::watch::{Action, Trigger};
use compose_spec::{Files, Service};
use model::dockerignore::IgnoreRules;

use crate::error::{Error, Result};
use crate::project::{LoadedProject, LocalFiles};
use rules::{Context, Rule};

pub use actions::{WatchHooks, WatchOptions, WatchSession};

/// Builds the watch rules of the project's services.
fn load_rules(loaded: &LoadedProject) -> Result<Vec<Rule>> {
    let triggers = loaded.project.watch_triggers()?;
    if triggers.is_empty() {
        return Err(Error::Compose(
            "none of the services is configured for watch: add a `develop.watch` section to at least one".into(),
        ));
    }

    let builds = triggers.iter().filter(|trigger| trigger.action == Action::Rebuild);
    check_buildable(loaded, &builds.map(|trigger| trigger.service.clone()).collect())?;
    let services: BTreeMap<&str, Service<'_>> =
        loaded.project.services().map(|service| (service.name, service)).collect();
    let mut contexts = BTreeMap::new();
    let mut rules = Vec::new();
    for mut trigger in triggers {
        let Some(service) = services.get(trigger.service.as_str()) else { continue };
        trigger.path = real_path(&trigger.path);
        let binds = bind_mounts(service);
        let is_mounted = binds.iter().any(|(source, _)| trigger.path.starts_with(source));
        if is_mounted && matches!(trigger.action, Action::Sync | Action::SyncRestart) {
            let path = trigger.path.display();
            loaded.frontend.message(&format!(
                "WARNING: {path} is already bind-mounted in service {:?} and will not be watched",
                trigger.service
            ));
            continue;
        }

        if !contexts.contains_key(service.name) {
            contexts.insert(service.name, load_ignore_context(&LocalFiles(loaded.frontend), service)?.map(Arc::new));
        }

        let context = contexts.get(service.name).cloned().flatten();
        rules.push(rule(trigger, context)?.with_binds(binds).with_definitions(definitions(loaded, service)));
    }
    Ok(rules)
}

fn rule(trigger: Trigger, context: Option<Arc<Context>>) -> Result<Rule> {
    let is_file = trigger.path.is_file();
    let key_path = format!("services.{}.develop.watch", trigger.service);
    Rule::new(trigger, is_file, context)
        .map_err(|error| Error::Compose(format!("{key_path}: invalid ignore pattern: {error}")))
}

/// Resolves the symlinks in the part of `path` that exists, so that paths can be compared.
fn real_path(path: &Path) -> PathBuf {
    let through = |base: &Path| Some(base.canonicalize().ok()?.join(path.strip_prefix(base).ok()?));
    path.ancestors().find_map(through).map_or_else(|| path.to_owned(), |real| real.components().collect())
}

/// Returns the paths of the Compose files and of the service's Dockerfile.
fn definitions(loaded: &LoadedProject, service: &Service<'_>) -> Vec<PathBuf> {
    let build = |key: &str| service.node.get_path(&["build", key]).and_then(Node::as_str);
    let dockerfile = Path::new(build("context").unwrap_or(".")).join(build("dockerfile").unwrap_or("Dockerfile"));
    let files = loaded.project.files.iter().map(PathBuf::from).chain([dockerfile]);
    files.map(|file| real_path(&loaded.project.directory.join(file))).collect()
}

/// Returns the source and the target of each of the service's bind mounts.
fn bind_mounts(service: &Service<'_>) -> Vec<(PathBuf, PathBuf)> {
    let path = |mount: &Node, key: &str| mount.get(key).and_then(Node::as_str).map(PathBuf::from);
    let binds = service.list(&["volumes"]).iter();
    let binds = binds.filter(|mount| mount.get("type").and_then(Node::as_str) == Some("bind"));
    binds.filter_map(|mount| Some((real_path(&path(mount, "source")?), path(mount, "target")?))).collect()
}

/// Returns the service's build context and its ignore rules, if the context is a local directory that has an ignore
/// file.
fn load_ignore_context(files: &LocalFiles, service: &Service<'_>) -> Result<Option<Context>> {
    let build = |key: &str| service.node.get_path(&["build", key]).and_then(Node::as_str);
    let Some(directory) = build("context").map(PathBuf::from).filter(|context| context.is_absolute()) else {
        return Ok(None);
    };
    let dockerfile = directory.join(build("dockerfile").unwrap_or("Dockerfile"));
    let mut specific = dockerfile.into_os_string();
    specific.push(".dockerignore");

    for path in [PathBuf::from(specific), directory.join(".dockerignore")] {
        let read = files.read(&path);
        let read = read.map_err(|error| Error::Compose(format!("{}: {}", path.display(), error.reason)))?;
        if let Some(bytes) = read {
            let text = model::text::decode_commented(&bytes);
            let text = text.map_err(|error| Error::Compose(format!("{}: {error}", path.display())))?;

            // As in Compose, a file that starts from `*` and lists what the build needs does not limit what is watched.
            if text.lines().any(|line| line.trim() == "*") {
                return Ok(None);
            }

            let read = IgnoreRules::parse(&text);
            let ignored = read.map_err(|error| Error::Compose(format!("{}: {error}", path.display())))?;
            return Ok(Some(Context { directory: real_path(&directory), ignored }));
        }
    }
    Ok(None)
}

/// Checks that each of these services has a `build` section.
fn check_buildable(loaded: &LoadedProject, services: &BTreeSet<String>) -> Result<()> {
    for service in services {
        if loaded.build(service)?.is_none() {
            let what = format!("develop.watch with the action rebuild (service {service})");
            return Err(Error::Unsupported { what, instead: "the service has no build section".into() });
        }
    }
    Ok(())
}
