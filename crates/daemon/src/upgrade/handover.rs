//! What one process of an upgrade passes to the next. It goes through a pipe, because it may hold the unlock key.

use std::io;
use std::process::Command;

use serde::{Deserialize, Serialize};

/// The environment variable that says that standard input holds a [`Handover`].
const MARKER_VAR: &str = "ORCA_HANDOVER";

/// The message. Another release reads it, so a new field must be optional.
#[derive(Default, Serialize, Deserialize)]
pub struct Handover {
    /// The key of a manager that was unlocked.
    pub unlock_key: Option<String>,
    /// Set until the trial of the new binary has ended.
    pub trial: Option<Trial>,
}

/// The conditions under which a new binary is tested.
#[derive(Clone, Copy, Serialize, Deserialize)]
pub struct Trial {
    /// The old binary's feature level. If the trial let the cluster exceed it, the old binary could not return.
    pub feature_level: u32,
    /// Whether the daemon is ready only when it has rejoined its cluster.
    pub must_rejoin: bool,
}

impl Handover {
    /// Reads the message for this process. It is empty unless an upgrade started the process.
    pub fn receive() -> Self {
        std::env::var_os(MARKER_VAR).and_then(|_| serde_json::from_reader(io::stdin().lock()).ok()).unwrap_or_default()
    }

    /// Passes the message to the process of `command`. It is far smaller than a pipe's buffer, so this does not block.
    pub fn attach(&self, command: &mut Command) -> io::Result<()> {
        let (reader, writer) = io::pipe()?;
        serde_json::to_writer(writer, self)?;
        command.stdin(reader).env(MARKER_VAR, "1");
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn message_keeps_its_format_and_stays_out_of_the_environment() {
        let trial = Some(Trial { feature_level: 1, must_rejoin: true });
        let mut command = Command::new("sh");
        command.args(["-c", "env | grep hunter2; cat"]);
        Handover { unlock_key: Some("hunter2".into()), trial }.attach(&mut command).unwrap();

        let output = String::from_utf8(command.output().unwrap().stdout).unwrap();
        assert_eq!(output, r#"{"unlock_key":"hunter2","trial":{"feature_level":1,"must_rejoin":true}}"#);
    }
}
