//! The labels that Docker Compose sets on containers, networks, volumes and images. Compose and other tools use them to
//! find the objects of a project.
//!
//! Source: `pkg/api/labels.go` in docker/compose.

use std::collections::BTreeMap;

/// The prefix of all Compose labels.
pub const PREFIX: &str = "com.docker.compose.";
/// The name of the project.
pub const PROJECT: &str = "com.docker.compose.project";
/// The key under `services:`.
pub const SERVICE: &str = "com.docker.compose.service";
/// `True` for a container of `compose run`, and otherwise `False`.
pub const ONE_OFF: &str = "com.docker.compose.oneoff";
/// The random ID from which the name of a one-off container is derived.
pub const SLUG: &str = "com.docker.compose.slug";
/// The hash of the object's definition. Images do not have it, so it identifies the containers that Compose created.
pub const CONFIG_HASH: &str = "com.docker.compose.config-hash";
/// The replica number, starting at 1.
pub const CONTAINER_NUMBER: &str = "com.docker.compose.container-number";
/// The ID of the container's image.
pub const IMAGE: &str = "com.docker.compose.image";
/// The name, without the project, of the container that this container has replaced.
pub const REPLACE: &str = "com.docker.compose.replace";
/// The service's dependencies, as comma-separated `SERVICE:CONDITION:RESTART` entries.
pub const DEPENDS_ON: &str = "com.docker.compose.depends_on";
/// The project directory.
pub const WORKING_DIR: &str = "com.docker.compose.project.working_dir";
/// The comma-separated paths of the Compose files.
pub const CONFIG_FILES: &str = "com.docker.compose.project.config_files";
/// The comma-separated paths given with `--env-file`.
pub const ENVIRONMENT_FILE: &str = "com.docker.compose.project.environment_file";
/// The version of Compose that created the object. The containers of stacks do not have it.
pub const VERSION: &str = "com.docker.compose.version";

/// The value of [`VERSION`]: the release of Docker Compose whose behaviour Orca implements.
pub const IMPLEMENTED_VERSION: &str = "5.5.1";

/// The labels that describe how a container was created. A change to them alone does not recreate the container.
pub const DESCRIPTIVE: [&str; 5] = [DEPENDS_ON, WORKING_DIR, CONFIG_FILES, ENVIRONMENT_FILE, VERSION];

/// The labels that identify one definition of a service.
const DEFINITION: [&str; 4] = [PROJECT, SERVICE, CONFIG_HASH, VERSION];

/// Returns the replica number in a container's labels, or `None` if they are not those of a replica.
pub fn replica_number(labels: &BTreeMap<String, String>) -> Option<u32> {
    let is_one_off = labels.get(ONE_OFF).is_some_and(|value| value == "True");
    let is_replica = !is_one_off && DEFINITION.iter().all(|key| labels.contains_key(*key));
    labels.get(CONTAINER_NUMBER).filter(|_| is_replica)?.parse().ok()
}

/// Returns the replica number in the labels of `copy`, if they name the same definition as those of `original`.
pub fn copied_replica(copy: &BTreeMap<String, String>, original: &BTreeMap<String, String>) -> Option<u32> {
    replica_number(copy).filter(|_| DEFINITION.iter().all(|key| copy.get(*key) == original.get(*key)))
}
