//! Converts agent errors to gRPC statuses, with a code for programs and a message for users.

use api::client::EXIT_CODE_KEY;
use api::missing::Missing;
use model::shim::ErrorClass;
use tonic::{Code, Status};

use crate::shim_client::ShimClientError;
use crate::{Error, ErrorCategory};

impl From<Error> for Status {
    fn from(error: Error) -> Self {
        let mut status = Self::new(code(&error), error.to_string());
        if let Some(exit_code) = exit_code(&error) {
            status.metadata_mut().insert(EXIT_CODE_KEY, exit_code.into());
        }

        match error {
            Error::Image(image::Error::NoSuchImage(_)) => Missing::Image.add_to(&mut status),
            Error::NoSuchNetwork(_) | Error::NetworkNotOnNode(_) => Missing::Network.add_to(&mut status),
            Error::NoSuchFile { .. } => Missing::File.add_to(&mut status),
            Error::Registry(registry::Error::Pull { .. }) => api::failed_pull::mark(&mut status),
            _ => {}
        }
        status
    }
}

fn code(error: &Error) -> Code {
    match error {
        Error::NameInUse { .. } | Error::NetworkExists(_) => Code::AlreadyExists,
        Error::Start { .. } => Code::FailedPrecondition,
        Error::Api(_) => Code::InvalidArgument,
        Error::Image(error) => image_code(error),
        Error::Registry(error) => registry_code(error),
        Error::ShimClient(ShimClientError::Refused(failure)) => class_code(failure.class),
        Error::ShimClient(ShimClientError::Timeout { .. }) => Code::DeadlineExceeded,
        _ => match error.kind() {
            ErrorCategory::NotFound => Code::NotFound,
            ErrorCategory::Conflict => Code::FailedPrecondition,
            ErrorCategory::Invalid => Code::InvalidArgument,
            ErrorCategory::Failed => Code::Internal,
        },
    }
}

fn image_code(error: &image::Error) -> Code {
    use image::Error as E;
    match error {
        E::NoSuchImage(_) => Code::NotFound,
        E::AdminTag(_) => Code::PermissionDenied,
        E::MultipleNames { .. } | E::NameInUse { .. } | E::InUse { .. } | E::Needed { .. } | E::StoreBusy { .. } => {
            Code::FailedPrecondition
        }
        _ if error.is_invalid() => Code::InvalidArgument,
        _ => Code::Internal,
    }
}

fn registry_code(error: &registry::Error) -> Code {
    use registry::Error as E;
    match error {
        E::Image(error) => image_code(error),
        E::ManifestUnknown { .. } | E::NoLocalImage(_) => Code::NotFound,
        E::PullDenied { .. } | E::PushDenied { .. } | E::Forbidden { .. } => Code::PermissionDenied,
        // A refusal by a CDN or a firewall is not an outage, during which a build may use an earlier base image.
        E::Pull { error, .. } if matches!(**error, E::Status { status: 401 | 403, .. }) => Code::PermissionDenied,
        E::Login { .. } => Code::Unauthenticated,
        E::Oci(_) | E::InvalidSetting { .. } => Code::InvalidArgument,
        // Avoid `Unavailable`, which would mean that the daemon itself is unavailable.
        _ => Code::Internal,
    }
}

fn class_code(class: ErrorClass) -> Code {
    match class {
        ErrorClass::CommandNotFound
        | ErrorClass::CommandNotExecutable
        | ErrorClass::BadWorkingDirectory
        | ErrorClass::UnknownUser => Code::InvalidArgument,
        ErrorClass::WrongState => Code::FailedPrecondition,
        ErrorClass::InvalidBundle | ErrorClass::Protocol | ErrorClass::Runtime => Code::Internal,
    }
}

/// Returns the exit code that Docker's CLI uses for this error, or `None` if the error is not about running a command.
fn exit_code(error: &Error) -> Option<i32> {
    match error {
        Error::Start { code, .. } => Some(*code),
        Error::NoCommand => Some(125),
        Error::ShimClient(ShimClientError::Refused(failure)) => Some(failure.class.exit_code().into()),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use model::shim::Failure;

    use super::*;

    #[test]
    fn failed_start_carries_exit_code() {
        let status = Status::from(Error::Start { code: 127, message: "exec: \"x\": not found".into() });
        assert_eq!(status.metadata().get(EXIT_CODE_KEY).unwrap(), "127");
        assert_eq!(status.message(), "exec: \"x\": not found");
        let class = ErrorClass::CommandNotExecutable;
        let failure = Failure { version: 1, run_generation: 1, class, message: "permission denied".into() };
        let status = Status::from(Error::from(ShimClientError::Refused(failure)));
        assert_eq!(status.metadata().get(EXIT_CODE_KEY).unwrap(), "126");
        assert_eq!(status.code(), Code::InvalidArgument);
    }

    #[test]
    fn errors_map_to_expected_grpc_codes() {
        for (error, code) in [
            (Error::NoSuchContainer("x".into()), Code::NotFound),
            (Error::NameInUse { name: "x".into(), holder: "y".into() }, Code::AlreadyExists),
            (Error::NotRunning { name: "x".into() }, Code::FailedPrecondition),
            (Error::Signal { text: "x".into() }, Code::InvalidArgument),
            (Error::Thread("x"), Code::Internal),
            (Error::Image(image::Error::NoSuchImage("x".into())), Code::NotFound),
            (Error::Registry(image::Error::document("manifest", "empty").into()), Code::InvalidArgument),
        ] {
            let status = Status::from(error);
            assert_eq!(status.code(), code, "{status}");
            assert!(status.metadata().get(EXIT_CODE_KEY).is_none());
        }
    }
}
