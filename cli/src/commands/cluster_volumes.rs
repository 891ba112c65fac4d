//! Selects a copy of a volume from the arguments of a `volume` command.

use explain::volumes::ClusterVolumes;
use model::ClusterVolume;

use crate::error::{Error, Result};

/// Finds the copy of a volume on `node`, which is a hostname or an ID prefix. Without `node`, finds the only copy,
/// or the only one that services use.
pub fn find_copy<'a>(cluster: &'a ClusterVolumes, name: &str, node: Option<&str>) -> Result<&'a ClusterVolume> {
    let mut found: Vec<_> = cluster.copies.iter().filter(|copy| copy.name == name).collect();
    match node {
        Some(node) if found.iter().any(|copy| copy.hostname == node) => found.retain(|copy| copy.hostname == node),
        Some(node) => found.retain(|copy| copy.node.to_string().starts_with(node)),
        None if found.iter().any(|copy| !copy.users.is_empty()) => found.retain(|copy| !copy.users.is_empty()),
        None => {}
    }

    match found.as_slice() {
        [] => Err(Error::NotFound { kind: "volume", name: name.to_owned() }),
        [only] => Ok(only),
        several => {
            let nodes: Vec<_> = several.iter().map(|copy| format!("{} ({})", copy.hostname, copy.node)).collect();
            Err(Error::AmbiguousVolume { volume: name.to_owned(), nodes })
        }
    }
}
