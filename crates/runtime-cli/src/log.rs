//! The log, in the two formats of runc. Engines show its last error to their users.

use std::fmt::Display;
use std::fs::File;
use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::PathBuf;

use clap::{Args, ValueEnum};
use serde_json::json;

/// The Docker CLI derives its exit code from these phrases, in Go's lower-case spelling.
const ERRNO_TEXTS: [&str; 3] = ["No such file or directory", "Permission denied", "Is a directory"];

#[derive(Debug, Args)]
pub struct Log {
    /// Append messages to this file (default: standard error)
    #[arg(long = "log")]
    file: Option<PathBuf>,
    /// Format of messages
    #[arg(long = "log-format", default_value = "text")]
    format: LogFormat,
    /// Log details
    #[arg(long)]
    debug: bool,
}

#[derive(Debug, Clone, Copy, ValueEnum)]
enum LogFormat {
    Text,
    Json,
}

impl Log {
    /// Logs the failure of a command, and also prints it if the log is a file.
    pub fn error(&self, error: impl Display) {
        let message = ERRNO_TEXTS.into_iter().fold(error.to_string(), |text, it| text.replace(it, &it.to_lowercase()));
        self.write("error", &message);

        if self.file.is_some() {
            let _ = writeln!(std::io::stderr(), "{message}");
        }
    }

    /// Logs a failure that does not end the command.
    pub fn warn(&self, message: impl Display) {
        self.write("warning", &message.to_string());
    }

    /// Logs a message if `--debug` is set.
    pub fn debug(&self, message: impl Display) {
        if self.debug {
            self.write("debug", &message.to_string());
        }
    }

    fn write(&self, level: &str, message: &str) {
        let time = now();
        let line = match self.format {
            LogFormat::Text => format!("time=\"{time}\" level={level} msg={}\n", json!(message)),
            LogFormat::Json => format!("{}\n", json!({"level": level, "msg": message, "time": time})),
        };

        let open = |path| File::options().append(true).create(true).mode(0o644).open(path);
        let _ = match &self.file {
            Some(path) => open(path).and_then(|mut file| file.write_all(line.as_bytes())),
            None => std::io::stderr().write_all(line.as_bytes()),
        };
    }
}

/// Returns the current time in the format of RFC 3339.
pub fn now() -> String {
    model::Timestamp(0).plus(std::time::UNIX_EPOCH.elapsed().unwrap_or_default()).to_rfc3339()
}
