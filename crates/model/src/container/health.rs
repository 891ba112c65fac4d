//! Health checks.

use std::time::Duration;

use serde::{Deserialize, Serialize};

/// A container's health check. A `None` field uses the image's value, or else Docker's default.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Healthcheck {
    /// The command to run. `None` uses the image's test.
    pub test: Option<HealthTest>,
    /// The time between checks. Defaults to 30 s.
    pub interval: Option<Duration>,
    /// The time after which a running check fails. Defaults to 30 s.
    pub timeout: Option<Duration>,
    /// The number of consecutive failures that mark the container unhealthy. Defaults to 3.
    pub retries: Option<u32>,
    /// The period after startup during which failures are not counted. Defaults to 0.
    pub start_period: Option<Duration>,
    /// The time between checks during the start period. Defaults to 5 s.
    pub start_interval: Option<Duration>,
}

/// The command of a health check.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum HealthTest {
    /// Disables the health check, including one defined by the image.
    Disabled,
    /// Runs the command directly.
    Exec(Vec<String>),
    /// Runs the command with `/bin/sh -c`.
    Shell(String),
}

impl HealthTest {
    /// Parses Docker's form of a test: `[NONE]`, `[CMD, PROGRAM, ARGUMENT…]` or `[CMD-SHELL, COMMAND, ARGUMENT…]`.
    /// Returns `None` for any other list.
    pub fn from_words(words: &[String]) -> Option<Self> {
        match words.split_first().map(|(form, rest)| (form.as_str(), rest))? {
            ("NONE", _) => Some(Self::Disabled),
            ("CMD", arguments) => Some(Self::Exec(arguments.to_vec())),
            ("CMD-SHELL", [command]) => Some(Self::Shell(command.clone())),
            // dockerd passes the words to the shell separately, so those after the command become `$0`, `$1` and so on.
            ("CMD-SHELL", rest) => Some(Self::Exec([&["/bin/sh".to_owned(), "-c".to_owned()][..], rest].concat())),
            _ => None,
        }
    }
}

/// The health status of a container.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Health {
    /// The container has no health check.
    #[default]
    None,
    /// The health check has no result yet.
    Starting,
    /// The last health check passed.
    Healthy,
    /// The health check failed `retries` times in a row, or a startup or liveness probe did.
    Unhealthy,
    /// The container is alive, but its readiness probe fails. It gets no traffic and is not restarted.
    Unready,
}
