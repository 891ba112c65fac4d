//! Removes the files that a reboot would remove if the run directory were on a tmpfs.
//!
//! They are listed by name, because the user may have chosen a directory that has other contents.

use std::fs;
use std::path::PathBuf;

use agent::paths::Paths;

/// Removes what has ended with the previous mount namespace, and with any boot other than `boot_id`.
pub fn remove_stale(paths: &Paths, boot_id: &str) {
    remove(paths.namespace_dirs());
    remove([paths.recovered_marker(), paths.run().join("stage")]);

    // Within one boot, the agent needs the records of processes to end those that have survived.
    let record = paths.run().join("boot-id");
    if !fs::read_to_string(&record).is_ok_and(|recorded| recorded == boot_id) {
        remove([paths.shim_states(), paths.run().join("pasta.json"), paths.run().join("proxy")]);
        // A full disk must not prevent the start.
        let _ = fs::write(record, boot_id);
    }
}

fn remove(paths: impl IntoIterator<Item = PathBuf>) {
    for path in paths {
        let _ = fs::remove_file(&path).or_else(|_| fs::remove_dir_all(&path));
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn records_of_processes_last_for_one_boot() {
        let dir = tempfile::tempdir().unwrap();
        let paths = Paths::new(dir.path(), dir.path());
        remove_stale(&paths, "first");

        let files = [paths.netns_dir().join("a.1"), paths.shim_states().join("a"), paths.host_socket()];
        for file in &files {
            fs::create_dir_all(file.parent().unwrap()).unwrap();
            fs::write(file, "").unwrap();
        }

        for (boot_id, expected) in [("first", [false, true, true]), ("second", [false, false, true])] {
            remove_stale(&paths, boot_id);
            assert_eq!(files.each_ref().map(|file| file.exists()), expected);
        }
    }
}
