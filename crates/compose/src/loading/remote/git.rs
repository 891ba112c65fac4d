//! Compose files from git repositories: `-f https://HOST/REPOSITORY.git[#REF[:DIRECTORY]]`, also in `include` and
//! `extends`.
//!
//! Each commit is checked out once into the user's cache, from which containers may bind-mount directories. Only
//! branches and tags are resolved again on each use.

use std::fs;
use std::path::{Path, PathBuf};

use sys::git::GitRef;

use super::{cache_path, create_private_dir};
use crate::error::{Error, Result};
use crate::frontend::Frontend;

/// The default Compose file names, in order of preference.
const COMPOSE_FILE_NAMES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

/// Checks out the repository unless it is cached, and returns the local path of its Compose file.
pub fn fetch(frontend: &dyn Frontend, repository: &GitRef) -> Result<PathBuf> {
    crate::settings::require_remotes("git", "COMPOSE_EXPERIMENTAL_GIT_REMOTE")?;
    let cache = cache_path("compose-git")?;
    create_private_dir(&cache)?;
    let commit = repository.commit(|warning| frontend.warn(warning))?;
    let checkout = cache.join(&commit).join(repository.base_name());
    if !checkout.is_dir() {
        check_out(repository, &cache, &commit, &checkout)?;
    }
    find_compose_file(repository, &checkout)
}

/// Checks out a commit into a staging directory, then renames it into place atomically.
fn check_out(repository: &GitRef, cache: &Path, commit: &str, destination: &Path) -> Result<()> {
    let staging = cache.join(format!(".{}", std::process::id()));
    let _ = fs::remove_dir_all(&staging);
    create_private_dir(&staging)?;
    let result = repository.check_out(&staging, commit).map_err(Error::from).and_then(|()| {
        create_private_dir(destination.parent().unwrap_or(cache))?;
        match sys::fs::rename(&staging, destination) {
            // Another process may have checked out the same commit first.
            Err(_) if destination.is_dir() => Ok(()),
            Err(source) => Err(Error::File { action: "write", path: destination.to_owned(), source }),
            Ok(()) => Ok(()),
        }
    });

    let _ = fs::remove_dir_all(&staging);
    result
}

/// Returns the Compose file that the git reference selects in a checkout.
fn find_compose_file(repository: &GitRef, checkout: &Path) -> Result<PathBuf> {
    let target = checkout.join(repository.subpath());
    let file = match target.is_dir() {
        true => COMPOSE_FILE_NAMES.iter().map(|name| target.join(name)).find(|path| path.is_file()),
        false => Some(target).filter(|path| path.is_file()),
    };
    let inside = repository.subpath().display();
    let file = file.ok_or_else(|| match repository.subpath().as_os_str().is_empty() {
        true => repository.fetch_error("no Compose file found"),
        false => repository.fetch_error(format!("no Compose file found in {inside}")),
    })?;
    repository.check_contained(checkout, &file)?;
    Ok(file)
}
