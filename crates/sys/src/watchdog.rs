//! A watchdog process that cleans up after its parent, however it exits. It waits for EOF on its standard input and
//! then runs a cleanup command.

use std::ffi::OsStr;
use std::io;
use std::os::unix::process::CommandExt;
use std::process::{Child, Command, Stdio};

/// A watchdog script that terminates all processes in the watchdog's process group.
pub const KILL_GROUP: &str = "trap '' TERM; read -r end; kill -TERM 0";

/// A watchdog script that removes a directory. It retries once, because a process that is still writing there may need
/// a moment to exit.
pub const REMOVE_DIRECTORY: &str = "read -r end; rm -rf -- \"$1\" || { sleep 1; rm -rf -- \"$1\"; }";

/// A watchdog process. It runs its cleanup when this value is dropped or this process exits.
#[derive(Debug)]
pub struct Watchdog(pub Child);

impl Watchdog {
    /// Runs a shell script with `argument` as `$1`. The script gets its own process group, so Ctrl-C does not reach it.
    ///
    /// # Errors
    /// Fails if `/bin/sh` cannot be started.
    pub fn new(script: &str, argument: impl AsRef<OsStr>) -> io::Result<Watchdog> {
        let mut shell = Command::new("/bin/sh");
        shell.args(["-c", script, "sh"]).arg(argument).process_group(0);
        shell.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::null()).spawn().map(Watchdog)
    }

    /// Returns the watchdog's process group ID, which other processes can join.
    pub fn group(&self) -> i32 {
        i32::try_from(self.0.id()).unwrap_or_default()
    }

    /// Kills the watchdog without running its cleanup.
    pub fn disarm(mut self) {
        let _ = self.0.kill();
    }
}

impl Drop for Watchdog {
    fn drop(&mut self) {
        drop(self.0.stdin.take());
        let _ = self.0.wait();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dropping_watchdog_runs_cleanup_unless_disarmed() {
        let [first, second] = [(); 2].map(|()| Watchdog::new(KILL_GROUP, "").unwrap());
        let sleep =
            |watchdog: &Watchdog| Command::new("sleep").arg("100").process_group(watchdog.group()).spawn().unwrap();
        let mut ended = sleep(&first);
        let mut left = sleep(&second);
        drop(first);
        assert!(!ended.wait().unwrap().success());

        second.disarm();
        assert!(left.try_wait().unwrap().is_none());
        left.kill().unwrap();
        left.wait().unwrap();
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("it's here");
        std::fs::create_dir(&path).unwrap();
        std::fs::write(path.join("file"), "").unwrap();
        drop(Watchdog::new(REMOVE_DIRECTORY, &path).unwrap());
        assert!(!path.exists());
    }
}
