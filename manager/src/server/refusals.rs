//! Converts refusals of requests to gRPC statuses. The messages are shown to the user.

use tonic::{Code, Status};

use crate::error::Error;
use crate::error::status::to_status;
use crate::nodes::worker_input::Rejection;
use crate::state::UserRejection;
use crate::users::authz::Denial;
use crate::users::deployer::Refusal;

impl From<Denial> for Status {
    fn from(denial: Denial) -> Self {
        Self::permission_denied(denial.to_string())
    }
}

impl From<Refusal> for Status {
    fn from(refusal: Refusal) -> Self {
        if let Refusal::Invalid(error) = refusal {
            return to_status(&Error::Rejected(*error));
        }

        let mut status = Self::permission_denied(format!("permission denied: {refusal}"));
        if let Some(location) = refusal.location() {
            location.attach(&mut status);
        }
        status
    }
}

impl From<UserRejection> for Status {
    fn from(rejection: UserRejection) -> Self {
        let code = if rejection == UserRejection::Unconfirmed { Code::Unavailable } else { Code::PermissionDenied };
        Self::new(code, rejection.to_string())
    }
}

impl From<Rejection> for Status {
    fn from(rejection: Rejection) -> Self {
        let code = match rejection {
            Rejection::NotMember { .. } | Rejection::UnsignedKey => Code::PermissionDenied,
            Rejection::Hostname { .. } | Rejection::Address { .. } => Code::InvalidArgument,
            Rejection::EndpointInUse { .. } => Code::FailedPrecondition,
            Rejection::TooManyNodes { .. } => Code::ResourceExhausted,
        };
        Self::new(code, rejection.to_string())
    }
}
