//! Health checks.

use std::time::Duration;

/// A container's health check. A `None` field uses the image's value, or else Docker's default.
#[derive(Clone, Default, PartialEq, Eq)]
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
#[derive(Clone, PartialEq, Eq)]
pub enum HealthTest {
    /// Disables the health check, including one defined by the image.
    Disabled,
    /// Runs the command directly.
    Exec(Vec<String>),
    /// Runs the command with `/bin/sh -c`.
    Shell(String),
}

/// The health status of a container.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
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
