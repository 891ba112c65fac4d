//! Build errors, formatted for the author of the Dockerfile.

use agent::Error;
use tonic::{Code, Status};

use crate::dockerfile::{ParseError, Span, excerpt};

const BEFORE_REASON: &str = "\nfailed to solve: ";
const BEFORE_EXIT_CODE: &str = "\" did not complete successfully: exit code: ";

/// The reason a build failed.
#[derive(Debug, Clone)]
pub struct BuildError {
    /// The location of the failed instruction in the Dockerfile.
    pub span: Option<Span>,
    pub message: String,
    /// The last lines of the failed process's output, preceded by the step's name.
    pub output: Option<String>,
    pub(super) code: Code,
}

/// The result of a build operation.
pub type Result<T> = std::result::Result<T, BuildError>;

impl BuildError {
    /// Creates an error for an invalid Dockerfile or build request.
    pub fn invalid(message: impl Into<String>) -> BuildError {
        BuildError { span: None, message: message.into(), output: None, code: Code::InvalidArgument }
    }

    /// Sets the error's location in the Dockerfile, unless it already has one.
    pub fn at(mut self, span: Span) -> BuildError {
        self.span = self.span.or(Some(span));
        self
    }

    /// Creates an error for a `RUN` process that failed.
    pub fn process_failed(command: &str, code: impl std::fmt::Display, output: String) -> BuildError {
        let message = format!("process \"{command}{BEFORE_EXIT_CODE}{code}");
        BuildError { span: None, message, output: Some(output), code: Code::FailedPrecondition }
    }

    /// Adds the relevant Dockerfile lines and process output to the message.
    pub fn with_excerpt(mut self, name: &str, text: &str) -> BuildError {
        if let Some(span) = self.span.take() {
            let output = self.output.take().map(|output| format!("------\n{output}------\n")).unwrap_or_default();
            self.message = format!("{output}{}{BEFORE_REASON}{}", excerpt(name, text, span), self.message);
        }
        self
    }
}

/// Splits the message of a failed build into the Dockerfile excerpt, which may be empty, and the reason. Omits the
/// process output.
pub fn split_failure(message: &str) -> (&str, &str) {
    let (before, reason) = message.rsplit_once(BEFORE_REASON).unwrap_or(("", message));
    (before.rsplit("\n------\n").next().unwrap_or_default(), reason)
}

/// Returns the command and the exit code, if `reason` is from [`BuildError::process_failed`].
pub fn failed_process(reason: &str) -> Option<(&str, i32)> {
    let (command, code) = reason.strip_prefix("process \"")?.rsplit_once(BEFORE_EXIT_CODE)?;
    Some((command, code.parse().ok()?))
}

impl From<BuildError> for Status {
    fn from(failure: BuildError) -> Status {
        Status::new(failure.code, failure.message)
    }
}

impl From<Error> for BuildError {
    fn from(error: Error) -> BuildError {
        Status::from(error).into()
    }
}

impl From<Status> for BuildError {
    fn from(status: Status) -> BuildError {
        BuildError { span: None, message: status.message().to_owned(), output: None, code: status.code() }
    }
}

impl From<image::Error> for BuildError {
    fn from(error: image::Error) -> BuildError {
        Error::from(error).into()
    }
}

impl From<oci::Error> for BuildError {
    fn from(error: oci::Error) -> Self {
        Error::from(error).into()
    }
}

impl From<oci::ParseDigestError> for BuildError {
    fn from(error: oci::ParseDigestError) -> BuildError {
        Error::from(error).into()
    }
}

impl From<ParseError> for BuildError {
    fn from(error: ParseError) -> BuildError {
        BuildError { span: Some(error.span), message: error.to_string(), output: None, code: Code::InvalidArgument }
    }
}
