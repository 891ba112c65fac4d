//! Compose files from git repositories: `-f https://HOST/REPOSITORY.git[#REF[:DIRECTORY]]`, also in `include` and
//! `extends`.
//!
//! Each commit is checked out once into the user's cache, from which containers may bind-mount directories. Only
//! branches and tags are resolved again on each use.

use std::fs;
use std::path::{Path, PathBuf};

use super::remote::{cache_path, make};
use crate::error::{Error, Result};
use crate::git::GitRef;

/// Docker Compose's environment variable for disabling git remotes.
const SWITCH: &str = "COMPOSE_EXPERIMENTAL_GIT_REMOTE";
/// The default Compose file names, in order of preference.
const NAMES: [&str; 4] = ["compose.yaml", "compose.yml", "docker-compose.yml", "docker-compose.yaml"];

/// Checks out the repository unless it is cached, and returns the local path of its Compose file.
pub fn fetch(repository: &GitRef) -> Result<PathBuf> {
    let switch = std::env::var(SWITCH).unwrap_or_default();
    if matches!(switch.as_str(), "0" | "f" | "F" | "false" | "FALSE" | "False") {
        return Err(repository.failed(format!("git remotes are disabled by {SWITCH}")));
    }
    let cache = cache_path("compose-git")?;
    make(&cache)?;
    let commit = repository.commit()?;
    let checkout = cache.join(&commit).join(repository.base());
    if !checkout.is_dir() {
        check_out(repository, &cache, &commit, &checkout)?;
    }
    find(repository, &checkout)
}

/// Checks out a commit into a staging directory, then renames it into place atomically.
fn check_out(repository: &GitRef, cache: &Path, commit: &str, end: &Path) -> Result<()> {
    let staging = cache.join(format!(".{}", std::process::id()));
    let _ = fs::remove_dir_all(&staging);
    make(&staging)?;
    let result = repository.check_out(&staging, commit).and_then(|()| {
        make(end.parent().unwrap_or(cache))?;
        match fs::rename(&staging, end) {
            // Another process may have checked out the same commit first.
            Err(_) if end.is_dir() => Ok(()),
            Err(source) => Err(Error::File { action: "write", path: end.to_owned(), source }),
            Ok(()) => Ok(()),
        }
    });
    let _ = fs::remove_dir_all(&staging);
    result
}

/// Returns the Compose file that the git reference selects in a checkout.
fn find(repository: &GitRef, checkout: &Path) -> Result<PathBuf> {
    let place = checkout.join(repository.inside());
    let file = match place.is_dir() {
        true => NAMES.iter().map(|name| place.join(name)).find(|path| path.is_file()),
        false => Some(place).filter(|path| path.is_file()),
    };
    let inside = repository.inside().display();
    let file = file.ok_or_else(|| match repository.inside().as_os_str().is_empty() {
        true => repository.failed("no Compose file found"),
        false => repository.failed(format!("no Compose file found in {inside}")),
    })?;
    repository.within(checkout, &file)?;
    Ok(file)
}
