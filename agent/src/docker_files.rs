//! The files that monitoring tools and log shippers read in Docker's data directory.
//!
//! Docker spreads a container's files over three trees. Here, two of them are links to the third, so everything is in
//! the container's directory and is removed with it. Orca never reads these files.

use std::io;
use std::path::{Path, PathBuf};

use model::{Mount, MountSource, clean_container_path};
use serde_json::json;
use sys::fs::{AtomicFile, Durability};

use crate::paths::Paths;
use crate::record::ContainerRecord;

const DOCKER_ROOT: &str = "/var/lib/docker";
/// The directories of [`DOCKER_ROOT`] that Orca's data directory has too.
const TREES: [&str; 4] = ["containers", "image", "overlay2", "volumes"];

/// Links Docker's layer directories to the containers' directories. Only logs a failure.
pub fn link_trees(paths: &Paths) {
    let layer_db = paths.data().join("image/overlay2/layerdb");

    // The links are relative, because tools mount the data directory at another path.
    let linked = std::fs::create_dir_all(&layer_db)
        .and_then(|()| link("../../../containers", &layer_db.join("mounts")))
        .and_then(|()| link("containers", &paths.data().join("overlay2")));
    if let Err(error) = linked {
        tracing::warn!(%error, "failed to create the directories that cAdvisor reads");
    }
}

/// Writes the files of a container, if it has a directory yet. Only logs a failure. Nothing is synced, so call this
/// before each start.
pub fn write(paths: &Paths, record: &ContainerRecord) {
    if record.is_hidden() {
        return;
    }

    if let Err(error) = try_write(paths, record)
        && error.kind() != io::ErrorKind::NotFound
    {
        tracing::warn!(container = %record.name, %error, "failed to write the files that Docker's tools read");
    }
}

fn try_write(paths: &Paths, record: &ContainerRecord) -> io::Result<()> {
    let dir = paths.bundle(record.id);
    let id = record.id.to_string();
    // The environment and the command are left out, because they may contain passwords.
    let config = json!({
        "ID": id,
        "Name": format!("/{}", record.name),
        "Created": record.created_at.to_rfc3339(),
        "Image": record.image_id,
        "Driver": "overlay2",
        "LogPath": paths.log(record.id).to_string_lossy(),
        "Config": {
            "Hostname": record.spec.hostname.clone().unwrap_or_else(|| record.id.short()),
            "Image": record.spec.image,
            "Labels": record.labels,
            "Tty": record.spec.tty,
        },
    });

    for (name, content) in [("config.v2.json", config.to_string()), ("mount-id", id)] {
        let path = dir.join(name);
        if !std::fs::read(&path).is_ok_and(|old| old == content.as_bytes()) {
            AtomicFile::create_concurrent(&path, 0o600, Durability::Unsynced)?.commit_with(content.as_bytes())?;
        }
    }
    link("upper", &dir.join("diff"))
}

fn link(target: &str, path: &Path) -> io::Result<()> {
    match std::os::unix::fs::symlink(target, path) {
        Err(error) if error.kind() == io::ErrorKind::AlreadyExists => Ok(()),
        linked => linked,
    }
}

/// Returns the host path that is mounted for the bind source `path`. Blocks.
pub fn bind_source(paths: &Paths, path: &str) -> PathBuf {
    redirect(Path::new(DOCKER_ROOT), paths.data(), path).unwrap_or_else(|| path.into())
}

/// Returns whether the bind source `path` is redirected to the whole data directory. Such a mount is always read-only,
/// because a dockerd in the container would take the directory for its own.
pub fn is_redirected_root(paths: &Paths, path: &str) -> bool {
    redirect(Path::new(DOCKER_ROOT), paths.data(), path).is_some_and(|source| source == paths.data())
}

fn redirect(docker: &Path, data: &Path, path: &str) -> Option<PathBuf> {
    let path = PathBuf::from(clean_container_path(path));
    let relative = path.strip_prefix(docker).ok().filter(|_| !path.starts_with(data))?;
    let mut names = relative.iter();
    let Some(tree) = names.next() else { return Some(data.into()) };

    // A path such as that of one volume may have data, which must not be replaced by other data.
    let has_own_data = names.next().is_some() && path.exists();
    (TREES.iter().any(|known| tree == *known) && !has_own_data).then(|| data.join(relative))
}

/// Returns a warning if the redirection of `mount` may not be what the user wants. Blocks.
pub fn mount_warning(paths: &Paths, mount: &Mount) -> Option<String> {
    let MountSource::Bind { path, .. } = &mount.source else { return None };
    let docker = Path::new(DOCKER_ROOT);
    let source = redirect(docker, paths.data(), path)?;

    let mut notes = Vec::new();
    if source == paths.data() && !mount.read_only {
        notes.push("it is read-only unless you mount it by that path");
    }
    if docker.join("image").exists() {
        notes.push("to get the files of this host's Docker, mount a symbolic link to them");
    }
    (!notes.is_empty()).then(|| format!("{} is mounted in place of {path}; {}", source.display(), notes.join("; ")))
}

#[cfg(test)]
mod tests {
    use std::fs;

    use super::*;

    #[test]
    fn only_paths_without_data_of_their_own_are_redirected() {
        let docker = tempfile::tempdir().unwrap();
        fs::create_dir_all(docker.path().join("volumes/old/_data")).unwrap();

        for (suffix, expected) in [
            ("/", Some("/orca")),
            ("//containers/", Some("/orca/containers")),
            ("/volumes", Some("/orca/volumes")),
            ("/volumes/new/_data", Some("/orca/volumes/new/_data")),
            ("/volumes/old/_data", None),
            ("/volumes/../raft", None),
            ("/shop", None),
            ("-data/volumes", None),
        ] {
            let path = format!("{}{suffix}", docker.path().display());
            assert_eq!(redirect(docker.path(), Path::new("/orca"), &path), expected.map(PathBuf::from), "{suffix}");
            assert_eq!(redirect(docker.path(), docker.path(), &path), None, "{suffix}");
        }
    }

    #[test]
    fn tools_find_the_layer_and_the_current_name_but_no_environment() {
        let data = tempfile::tempdir().unwrap();
        let paths = Paths::new(data.path(), data.path());
        let mut record = crate::db::tests::record();
        record.spec.env.insert("PASSWORD".into(), "swordfish".into());
        fs::create_dir_all(paths.upper(record.id).join("written")).unwrap();

        link_trees(&paths);
        write(&paths, &record);
        record.name = "renamed".into();
        write(&paths, &record);

        let read = |path: String| fs::read_to_string(data.path().join(path)).unwrap();
        let layer = read(format!("image/overlay2/layerdb/mounts/{}/mount-id", record.id));
        assert!(data.path().join(format!("overlay2/{layer}/diff/written")).exists());

        let config = read(format!("containers/{}/config.v2.json", record.id));
        assert!(config.contains(r#""Name":"/renamed""#), "{config}");
        assert!(!config.contains("swordfish"), "{config}");
    }
}
