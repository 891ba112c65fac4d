//! Detects two applications that have the same default project name because their directories have the same name.
//! Without this check, `up` or `down` in one would stop the other.

use std::path::Path;

use api::node::Container;

use super::project::LoadedProject;
use super::{ps, remote};
use crate::client::Client;
use crate::error::{Error, Result};

/// Fails if the project is named after its directory and a project of that name from another directory is running.
pub async fn check(client: &mut Client, loaded: &LoadedProject) -> Result<()> {
    let (name, directory) = (loaded.name(), &loaded.project.directory);
    // A remote project has a different cache directory for each version.
    let is_fetched = remote::cache_path("").is_ok_and(|cache| directory.starts_with(cache));
    if !loaded.project.named_by_directory || is_fetched {
        return Ok(());
    }
    match conflicting_directory(&ps::containers(client, name, &[], false).await?, directory) {
        None => Ok(()),
        Some(other) => Err(Error::NotConverged(format!(
            "a project named {name} is already running from {other}: rename this one with `name:` in its Compose file or -p NAME, or use -p {name} to operate on the running project"
        ))),
    }
}

/// Returns the project directory of the running containers if it differs from `project_dir`. A project whose Compose
/// file no longer exists counts as moved, not as a conflict.
fn conflicting_directory<'a>(running: &'a [Container], project_dir: &Path) -> Option<&'a str> {
    let project_dir = project_dir.canonicalize().ok()?;
    running.iter().find_map(|container| {
        let label = |key: &str| container.labels.get(key).map(String::as_str);
        let directory = label("com.docker.compose.project.working_dir")?;
        let file = label("com.docker.compose.project.config_files")?.split(',').next()?;
        let file_exists = Path::new(file).is_file();
        let is_other = file_exists && Path::new(directory).canonicalize().is_ok_and(|real| real != project_dir);
        is_other.then_some(directory)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn conflict_requires_existing_file_in_another_directory() {
        let dir = tempfile::tempdir().unwrap();
        let [project_dir, other_one, moved] = ["a/app", "b/app", "c/app"].map(|name| dir.path().join(name));
        for directory in [&project_dir, &other_one, &moved] {
            std::fs::create_dir_all(directory).unwrap();
        }
        for directory in [&project_dir, &other_one] {
            std::fs::write(directory.join("compose.yml"), "").unwrap();
        }
        let container = |directory: &Path| {
            let label =
                |key: &str, path: &Path| (format!("com.docker.compose.project.{key}"), path.display().to_string());
            let file = directory.join("compose.yml");
            let labels = [label("working_dir", directory), label("config_files", &file)].into();
            Container { labels, ..Container::default() }
        };
        assert_eq!(
            conflicting_directory(&[Container::default(), container(&project_dir), container(&moved)], &project_dir),
            None
        );
        assert_eq!(
            conflicting_directory(&[container(&project_dir), container(&other_one)], &project_dir),
            other_one.to_str()
        );
    }
}
