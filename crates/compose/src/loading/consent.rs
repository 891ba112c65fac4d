//! Determines what the user must confirm before a project with remote Compose files is used.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use compose_spec::Project;

use crate::frontend::RemoteAccess;
use crate::remote;

/// Returns what the project gets access to, or `None` if it has no remote files.
pub fn required(project: &Project, variables: &BTreeSet<String>, files: &BTreeSet<PathBuf>) -> Option<RemoteAccess> {
    let sources = remote::fetched();
    if sources.is_empty() {
        return None;
    }

    let process: BTreeSet<_> = std::env::vars_os().map(|(name, _)| name).collect();
    let source = |name: &str| match project.environment.contains_key(name) {
        _ if process.contains(std::ffi::OsStr::new(name)) => "your environment",
        true => "env file",
        false => "not set",
    };

    // Omit `COMPOSE_PROJECT_NAME`, which the loader sets itself.
    let names = variables.iter().filter(|name| *name != "COMPOSE_PROJECT_NAME");
    let variables = names.map(|name| (name.clone(), source(name))).collect();
    Some(RemoteAccess { sources, variables, privileges: privileges(project, files) })
}

fn privileges(project: &Project, files: &BTreeSet<PathBuf>) -> Vec<String> {
    let mut lines = Vec::new();
    for privilege in compose_spec::privileges(project) {
        let prefix = format!("{}: {}", privilege.owner, privilege.description);
        lines.extend(match &privilege.read_path {
            None => Some(prefix),
            Some(path) => local_path(path).map(|path| format!("{prefix}: {path}")),
        });
    }

    // Check `.env` too, because in a fetched repository it can be a symlink to one of the user's files.
    let dot_env = remote::is_fetched(&project.directory).then(|| project.directory.join(".env"));
    let files = files.iter().chain(dot_env.iter().filter(|path| path.exists()));
    lines.extend(files.filter_map(|path| local_path(path)).map(|path| format!("reads the file {path}")));
    lines
}

/// Returns `path` with symlinks resolved, or `None` if it resolves to a file inside a fetched artifact or git checkout.
fn local_path(path: &Path) -> Option<String> {
    match path.canonicalize() {
        Ok(real) => (!remote::is_fetched(&real)).then(|| real.to_string_lossy().into_owned()),
        Err(_) => Some(path.to_string_lossy().into_owned()),
    }
}
