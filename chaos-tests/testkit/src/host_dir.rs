//! The files of a test host, and the daemon and CLI commands that use them.

use std::fs::File;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

/// The directory that holds a host's state, sockets and daemon log.
pub struct HostDir(pub PathBuf);

impl HostDir {
    /// Returns the daemon's data directory.
    pub fn data_dir(&self) -> PathBuf {
        self.0.join("data")
    }

    /// Returns the directory of the daemon's sockets and namespace files.
    pub fn run_dir(&self) -> PathBuf {
        self.0.join("run")
    }

    /// Returns the CLI's working directory, creating it if needed.
    pub fn files(&self) -> PathBuf {
        let path = self.0.join("files");
        std::fs::create_dir_all(&path).unwrap();
        path
    }

    /// Returns the URL of the daemon's API socket.
    pub fn socket(&self) -> String {
        format!("unix://{}", self.run_dir().join("orca.sock").display())
    }

    /// Returns the daemon's log, across all restarts.
    pub fn log(&self) -> String {
        std::fs::read_to_string(self.0.join("daemon.log")).unwrap_or_default()
    }

    /// Returns the last `count` lines of the daemon's log.
    pub fn log_tail(&self, count: usize) -> String {
        let text = self.log();
        let lines: Vec<&str> = text.lines().collect();
        lines[lines.len().saturating_sub(count)..].join("\n")
    }

    /// Extends `orca`, which runs the binary on the host, to start the daemon with the extra arguments `args`.
    pub fn daemon_command(&self, mut orca: Command, args: &[String]) -> Command {
        let log = File::options().create(true).append(true).open(self.0.join("daemon.log")).unwrap();
        let level: &[&str] = if args.iter().any(|arg| arg == "--log") { &[] } else { &["--log", "debug"] };

        orca.arg("daemon").args(level);
        orca.arg("--data-dir").arg(self.data_dir()).arg("--run-dir").arg(self.run_dir()).args(args);
        orca.stdin(Stdio::null()).stdout(Stdio::null()).stderr(log);
        orca
    }

    /// Returns a command that runs the CLI `program` against the host's daemon.
    pub fn cli_command(&self, program: &Path, args: &[&str]) -> Command {
        let mut command = Command::new(program);
        command.env("ORCA_HOST", self.socket()).env("NO_COLOR", "1");
        command.current_dir(self.files()).args(args).stdin(Stdio::null());
        command
    }
}
