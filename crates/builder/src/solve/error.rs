//! Build errors, formatted for the author of the Dockerfile.

use agent::Error;
use build_client::failure::{LAYOUT_KEY, Layout};
use tonic::{Code, Status};

use crate::dockerfile::{ParseError, Span, excerpt};

/// The most bytes of a failed command to quote. The rest of a status is better spent on the command's output.
const COMMAND_MAX: usize = 512;

/// The reason a build failed.
#[derive(Debug, Clone)]
pub struct BuildError {
    /// The location of the failed instruction in the Dockerfile.
    pub span: Option<Span>,
    pub message: String,
    /// The last lines of the failed process's output, preceded by the step's name.
    pub output: Option<String>,
    pub(super) code: Code,
    pub(super) layout: Box<Layout>,
}

/// The result of a build operation.
pub type Result<T> = std::result::Result<T, BuildError>;

impl BuildError {
    /// Creates an error for an invalid Dockerfile or build request.
    pub fn invalid(message: impl Into<String>) -> BuildError {
        BuildError {
            span: None,
            message: message.into(),
            output: None,
            code: Code::InvalidArgument,
            layout: Box::default(),
        }
    }

    /// Sets the error's location in the Dockerfile, unless it already has one.
    pub fn at(mut self, span: Span) -> BuildError {
        self.span = self.span.or(Some(span));
        self
    }

    /// Creates an error for a `RUN` process that failed.
    pub fn process_failed(command: &str, code: i32, output: String) -> BuildError {
        let command = match command.floor_char_boundary(COMMAND_MAX) {
            end if end < command.len() => format!("{}...", &command[..end]),
            _ => command.to_owned(),
        };
        let prefix = "process \"";
        let position = prefix.len()..prefix.len() + command.len();

        BuildError {
            span: None,
            message: format!("{prefix}{command}\" did not complete successfully: exit code: {code}"),
            output: Some(output),
            code: Code::FailedPrecondition,
            layout: Box::new(Layout { process: Some((position, code)), ..Layout::default() }),
        }
    }

    /// Adds the relevant Dockerfile lines and process output to the message.
    pub fn with_excerpt(mut self, name: &str, text: &str) -> BuildError {
        if let Some(span) = self.span.take() {
            let output = self.output.take().map(|output| format!("------\n{output}------\n")).unwrap_or_default();
            let excerpt = excerpt(name, text, span);
            let prefix = format!("{output}{excerpt}\nfailed to solve: ");

            self.layout.excerpt = output.len()..output.len() + excerpt.len();
            self.layout.reason_start += prefix.len();
            self.message.insert_str(0, &prefix);
        }
        self
    }
}

/// The parts of a failed build's status, without the process output.
#[derive(Debug, PartialEq, Eq)]
pub struct FailureParts<'a> {
    /// The relevant Dockerfile lines. May be empty.
    pub excerpt: &'a str,
    pub reason: &'a str,
    /// The command and the exit code, if a `RUN` process failed.
    pub process: Option<(&'a str, i32)>,
}

impl<'a> From<&'a Status> for FailureParts<'a> {
    fn from(status: &'a Status) -> Self {
        let value = status.metadata().get(LAYOUT_KEY);
        let layout: Layout = value.and_then(|value| serde_json::from_slice(value.as_bytes()).ok()).unwrap_or_default();
        let message = status.message();
        let reason = message.get(layout.reason_start..).unwrap_or(message);

        Self {
            excerpt: message.get(layout.excerpt).unwrap_or_default(),
            reason,
            process: layout.process.and_then(|(command, code)| Some((reason.get(command)?, code))),
        }
    }
}

impl From<BuildError> for Status {
    fn from(failure: BuildError) -> Status {
        let mut status = Status::new(failure.code, failure.message);
        if let Ok(layout) = serde_json::to_string(&failure.layout).unwrap_or_default().parse() {
            status.metadata_mut().insert(LAYOUT_KEY, layout);
        }
        status
    }
}

impl From<Error> for BuildError {
    fn from(error: Error) -> BuildError {
        Status::from(error).into()
    }
}

impl From<Status> for BuildError {
    fn from(status: Status) -> BuildError {
        BuildError { code: status.code(), ..BuildError::invalid(status.message()) }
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
        BuildError::invalid(error.to_string()).at(error.span)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parts_do_not_depend_on_the_text_of_the_command() {
        let command = "echo '\nfailed to solve: \u{e9}'";
        let span = Span { first: 1, last: 1 };
        let error = BuildError::process_failed(command, 3, "output\n".into()).at(span);
        let reason = error.message.clone();

        let status = Status::from(error.with_excerpt("Dockerfile", "RUN x"));
        let parts = FailureParts::from(&status);
        assert_eq!(parts.excerpt, excerpt("Dockerfile", "RUN x", span));
        assert_eq!(parts.reason, reason);
        assert_eq!(parts.process, Some((command, 3)));
    }

    #[test]
    fn other_status_has_only_a_reason() {
        let status = Status::unknown("cancelled");
        assert_eq!(FailureParts::from(&status), FailureParts { excerpt: "", reason: "cancelled", process: None });
    }
}
