//! Converts the metadata of a file in a container.

use api::files::PathStat;
use model::Timestamp;

use crate::types::ContainerPathStat;

/// Builds the content of the header `X-Docker-Container-Path-Stat`.
pub fn path_stat(stat: &PathStat) -> ContainerPathStat {
    ContainerPathStat {
        name: String::from_utf8_lossy(&stat.name).into_owned(),
        size: stat.size,
        mode: go_file_mode(stat.mode),
        mtime: Timestamp(stat.modified).to_rfc3339(),
        link_target: String::from_utf8_lossy(stat.link_target.as_deref().unwrap_or_default()).into_owned(),
    }
}

/// Converts `st_mode` of stat(2) to Go's `fs.FileMode`.
fn go_file_mode(mode: u32) -> u32 {
    let kind = match mode & 0o170_000 {
        0o040_000 => 1 << 31,               // directory
        0o120_000 => 1 << 27,               // symlink
        0o060_000 => 1 << 26,               // block device
        0o020_000 => (1 << 26) | (1 << 21), // character device
        0o010_000 => 1 << 25,               // FIFO
        0o140_000 => 1 << 24,               // socket
        _ => 0,
    };

    let setuid_and_setgid = (mode & 0o6000) << 12;
    let sticky = (mode & 0o1000) << 11;
    kind | setuid_and_setgid | sticky | (mode & 0o777)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_modes_match_go() {
        let modes = [0o040_755, 0o041_777, 0o120_777, 0o104_755, 0o020_666];
        assert_eq!(modes.map(go_file_mode), [2_147_484_141, 2_148_532_735, 134_218_239, 8_389_101, 69_206_454]);
    }
}
