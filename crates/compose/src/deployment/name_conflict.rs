//! Detects two applications that have the same default project name because their directories have the same name.
//! As in Compose, they are one project, so `up` or `down` in one directory affects the other application.

use std::path::Path;

use api::node::Container;
use client::projects::containers;
use compose_spec::Project;
use model::compose_label;

use crate::error::{Error, Result};
use crate::session::Session;

/// Warns if a running project from another directory has the same name.
pub async fn check(session: &Session, project: &Project, is_remote: bool) -> Result<()> {
    if let Some(other) = other_directory(session, project, is_remote, Containers::Running).await? {
        session.reporter().warn(&format!(
            "a project named {} is already running from {other}, and this command applies to it; to keep the two \
             apart, set `name:` in the Compose file or use -p NAME",
            project.name
        ));
    }
    Ok(())
}

/// Checks that removing the project's volumes would not delete those of an application in another directory.
///
/// # Errors
/// Fails if such an application has containers, even stopped ones.
pub async fn check_volume_removal(session: &Session, project: &Project, is_remote: bool) -> Result<()> {
    let name = &project.name;
    match other_directory(session, project, is_remote, Containers::All).await? {
        Some(other) => Err(Error::Compose(format!(
            "project {name} was started from {other}, so this would delete the volumes of that application; if you \
             mean to, run the command there, or add `-p {name}`"
        ))),
        None => Ok(()),
    }
}

/// The containers of a project that count.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Containers {
    Running,
    All,
}

/// Returns the other directory from which the containers come, if the project is named after its own. Remote projects
/// are exempt, because each version is fetched into a different directory.
async fn other_directory(
    session: &Session,
    project: &Project,
    is_remote: bool,
    which: Containers,
) -> Result<Option<String>> {
    if !project.named_by_directory || is_remote {
        return Ok(None);
    }

    let found = containers::list(session.connection(), &project.name, &[], which == Containers::All).await?;
    Ok(conflicting_directory(&found, &project.directory).map(str::to_owned))
}

/// Returns the project directory of the containers if it differs from `project_dir`. A project whose Compose
/// file no longer exists counts as moved, not as a conflict.
fn conflicting_directory<'a>(found: &'a [Container], project_dir: &Path) -> Option<&'a str> {
    let project_dir = project_dir.canonicalize().ok()?;
    found.iter().find_map(|container| {
        let label = |key: &str| container.labels.get(key).map(String::as_str);
        let directory = label(compose_label::WORKING_DIR)?;
        let file = label(compose_label::CONFIG_FILES)?.split(',').next()?;
        let file_exists = Path::new(file).is_file();
        let is_other = file_exists && Path::new(directory).canonicalize().is_ok_and(|real| real != project_dir);
        is_other.then_some(directory)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn name_conflict_requires_existing_compose_file_in_another_directory() {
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
