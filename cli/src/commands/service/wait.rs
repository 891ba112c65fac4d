//! Flags and exit codes for commands that wait for services to converge. Ending the wait never cancels the operation:
//! the managers continue it.

use std::time::Duration;

use api::client::retry;
use model::ServiceId;
use tonic::Status;

use crate::error::{Error, Result};
use crate::opts::flags;
use crate::output::mode::ProgressMode;
use crate::output::options;

/// Exit code if the services failed to converge and need user intervention.
const FAILED: u8 = 122;

/// Exit code for an update that failed and was rolled back.
const ROLLED_BACK: u8 = 123;

/// Exit code if the wait timed out (as in timeout(1)) or lost contact with the managers. The operation continues in the
/// background.
const TIMED_OUT: u8 = 124;

/// Exit code for a wait that was interrupted by Ctrl-C: 128 + SIGINT.
const INTERRUPTED: u8 = 130;

/// The value of the `outcome` field in JSON output if the managers did not respond.
const UNANSWERED: &str = "unanswered";

/// The value of `outcome` if `--timeout` expired.
pub(super) const EXPIRED: &str = "timed_out";

/// The values of `outcome` for a change that has failed.
pub(super) const FAILURES: [&str; 3] = ["failed", "rolled_back", "job_failed"];

/// Flags of commands that wait for convergence.
#[derive(Debug, Clone, Default, PartialEq, Eq, clap::Args)]
pub struct WaitFlags {
    /// Return without waiting for the services to converge
    #[arg(short, long, num_args = 0..=1, default_missing_value = "true", require_equals = true, value_name = "BOOL")]
    detach: Option<bool>,
    /// Hide the progress
    #[arg(short, long)]
    quiet: bool,
    /// How to show progress: auto, tty, plain, json or quiet
    #[arg(long, value_enum, value_name = "KIND", hide_possible_values = true)]
    progress: Option<ProgressMode>,
    /// Maximum time to wait; the operation continues in the background afterwards
    #[arg(long, value_name = "DURATION", value_parser = flags::duration)]
    timeout: Option<Duration>,
}

impl WaitFlags {
    /// Applies `--progress` to the output options of this command.
    pub fn init_output(&self) {
        if let Some(kind) = self.progress {
            options::set_progress_mode(kind);
        }
    }

    /// Returns whether the command should wait for convergence.
    pub fn should_wait(&self) -> bool {
        self.detach != Some(true)
    }

    /// Returns these flags without `--detach`.
    pub fn attached(&self) -> Self {
        Self { detach: None, ..self.clone() }
    }

    /// Returns whether the command should display progress.
    pub fn shows_progress(&self) -> bool {
        !self.quiet
    }

    /// Returns the value of `--timeout`.
    pub fn timeout(&self) -> Option<Duration> {
        self.timeout
    }

    /// Runs the given future until it completes, `--timeout` expires or the user presses Ctrl-C. Returns `None` on
    /// success.
    pub async fn wait_for(&self, end: impl Future<Output = Result<Option<WaitError>>>) -> Option<WaitError> {
        let limit = tokio::time::sleep(self.timeout.unwrap_or(Duration::MAX / 4));
        tokio::select! {
            ended = end => ended.unwrap_or_else(|error| Some(WaitError::Disconnected(error.to_string()))),
            () = limit => Some(WaitError::TimedOut(self.timeout.unwrap_or_default())),
            Ok(()) = tokio::signal::ctrl_c() => Some(WaitError::Interrupted),
        }
    }
}

/// Returns whether `error` says that a change has failed, and not only the wait for it.
pub fn has_failed(error: &Error) -> bool {
    match error {
        Error::WaitFailed { outcome, .. } | Error::ReleaseFailed { outcome, .. } => FAILURES.contains(outcome),
        _ => false,
    }
}

/// Converts the gRPC status of a failed request to change a service or stack into a CLI error.
///
/// If the managers did not respond, the change may still have been applied. The error then states that, instead of
/// reporting the request as rejected.
pub fn change_failed(status: Status) -> Error {
    if !retry::is_transient(&status) {
        return status.into();
    }
    let reason =
        format!("{}. The change may still have been applied: see `orca system audit`", api::Error::from(status));
    Error::WaitFailed { reason, code: TIMED_OUT, outcome: UNANSWERED }
}

/// The reason why a wait ended before the services converged.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum WaitError {
    /// The services will not converge without intervention, for the given reason.
    Failed(String),
    /// Like `Failed`, with a reason that includes the report on this service's canary.
    CanaryFailed(String, ServiceId),
    /// The update failed and was rolled back. Holds the message, and the service whose canary it reports on, if any.
    RolledBack(String, Option<ServiceId>),
    /// A job failed. Holds the message and the exit code of its container.
    JobFailed(String, u8),
    /// The wait exceeded the given timeout.
    TimedOut(Duration),
    /// The user pressed Ctrl-C.
    Interrupted,
    /// The connection to the managers was lost during the wait, for the given reason.
    Disconnected(String),
}

impl WaitError {
    /// Returns the service on whose canary the message already reports.
    pub fn reported_canary(&self) -> Option<ServiceId> {
        match self {
            Self::CanaryFailed(_, service) | Self::RolledBack(_, Some(service)) => Some(*service),
            _ => None,
        }
    }

    /// Converts this error into a CLI error with a message and an exit code.
    ///
    /// `status_command` is the command that the message suggests for checking progress. `pending_reason` explains why
    /// the services have not converged yet, if that is known.
    pub fn into_error(self, status_command: &str, pending_reason: Option<&str>) -> Error {
        let status_command = format!("run `{status_command}` to check progress");
        let (reason, code, outcome) = match self {
            Self::Failed(reason) | Self::CanaryFailed(reason, _) => (reason, FAILED, "failed"),
            Self::RolledBack(reason, _) => (reason, ROLLED_BACK, "rolled_back"),
            Self::JobFailed(reason, code) => (reason, code, "job_failed"),
            Self::TimedOut(after) => {
                let why = pending_reason.map(|pending_reason| format!(": {pending_reason}")).unwrap_or_default();
                let message = format!(
                    "not converged within {after:?}{why}. The operation continues in the background: {status_command}"
                );
                (message, TIMED_OUT, EXPIRED)
            }
            Self::Interrupted => {
                (format!("Operation continuing in background: {status_command}"), INTERRUPTED, "interrupted")
            }
            Self::Disconnected(reason) => (
                format!("{reason}. The operation continues in the background: {status_command}"),
                TIMED_OUT,
                UNANSWERED,
            ),
        };
        Error::WaitFailed { reason: explain::failure::plain(&reason), code, outcome }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn wait_errors_have_exit_codes_and_messages() {
        for (end, code, message) in [
            (WaitError::Failed("it failed".into()), 122, "it failed"),
            (WaitError::RolledBack("it is back".into(), None), 123, "it is back"),
            (WaitError::JobFailed("a job".into(), 7), 7, "a job"),
            (WaitError::TimedOut(Duration::from_secs(3)), 124, "within 3s: no node fits. The operation continues"),
            (
                WaitError::Disconnected("no manager responds".into()),
                124,
                "no manager responds. The operation continues in the background",
            ),
            (WaitError::Interrupted, 130, "continuing in background: run `orca service ps web`"),
        ] {
            let error = end.into_error("orca service ps web", Some("no node fits"));
            assert_eq!(error.exit_code(1), code);
            assert!(error.to_string().contains(message), "{error}");
        }
    }

    #[test]
    fn change_without_response_is_not_reported_as_rejected() {
        let broken = Status::from_error(Box::new(std::io::Error::from(std::io::ErrorKind::BrokenPipe)));
        for status in [broken, Status::unavailable("nobody leads")] {
            let error = change_failed(status);
            assert!(matches!(error, Error::WaitFailed { code: 124, outcome: "unanswered", .. }), "{error}");
        }
        assert_eq!(change_failed(Status::not_found("no such service")).exit_code(1), 1);
    }

    #[tokio::test]
    async fn lost_connection_and_timeout_become_wait_errors() {
        let flags = WaitFlags { detach: None, quiet: true, progress: None, timeout: Some(Duration::from_millis(1)) };
        let lost = flags.wait_for(async { Err(Error::NotConverged("gone".into())) }).await;
        assert_eq!(lost, Some(WaitError::Disconnected("gone".into())));
        assert!(matches!(flags.wait_for(std::future::pending()).await, Some(WaitError::TimedOut(_))));
        assert_eq!(flags.wait_for(async { Ok(None) }).await, None);
    }
}
