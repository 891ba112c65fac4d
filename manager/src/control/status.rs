//! Converts errors to gRPC statuses. The messages are shown to the user.

use tonic::{Code, Status};

use crate::error::Error;
use crate::state::Refusal;
use crate::worker_input::Rejection;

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

/// Converts `error` to a gRPC status with the same message.
pub fn to_status(error: &Error) -> Status {
    Status::new(code(error), error.to_string())
}

fn code(error: &Error) -> Code {
    match error {
        Error::Refused(refusal) => refusal_code(refusal),
        Error::TooLarge { .. } | Error::PublicKey | Error::Backup(_) => Code::InvalidArgument,
        // These errors are retried on the next leader, which can detect whether the request was already applied.
        Error::NotLeader
        | Error::Uncertain
        | Error::Behind { .. }
        | Error::Unheard { .. }
        | Error::Members { .. }
        | Error::Stopped { .. }
        | Error::NotReady { .. } => Code::Unavailable,
        Error::Locked | Error::Needed { .. } => Code::FailedPrecondition,
        Error::WrongKey => Code::InvalidArgument,
        Error::DiskFull { .. } => Code::ResourceExhausted,
        Error::File { .. }
        | Error::Key { .. }
        | Error::Database { .. }
        | Error::InUse { .. }
        | Error::Record { .. }
        | Error::Snapshot { .. }
        | Error::OtherNode { .. }
        | Error::UnknownEntry { .. }
        | Error::Authority { .. }
        | Error::NodeKey(_)
        | Error::Random
        | Error::Thread { .. } => Code::Internal,
    }
}

fn refusal_code(refusal: &Refusal) -> Code {
    match refusal {
        Refusal::Stale { .. } => Code::Aborted,
        Refusal::NotFound { .. } => Code::NotFound,
        Refusal::Exists { .. } => Code::AlreadyExists,
        Refusal::Name(_)
        | Refusal::Invalid { .. }
        | Refusal::TooManyReplicas { .. }
        | Refusal::AddressOutside { .. }
        | Refusal::PortsElsewhere { .. }
        | Refusal::TooManyPorts { .. }
        | Refusal::TooManyRules { .. }
        | Refusal::SubnetTooSmall { .. }
        | Refusal::Replicas { .. }
        | Refusal::Global { .. }
        | Refusal::JobRestarts { .. }
        | Refusal::Fixed { .. }
        | Refusal::Singleton { .. }
        | Refusal::Stays { .. }
        | Refusal::NotOfStack { .. }
        | Refusal::Twice { .. }
        | Refusal::Size { .. }
        | Refusal::Empty { .. }
        | Refusal::InUse { .. }
        | Refusal::DependencyCycle { .. }
        | Refusal::Desired { .. } => Code::InvalidArgument,
        Refusal::OtherKey { .. } | Refusal::MeshKey { .. } => Code::AlreadyExists,
        Refusal::NotOpen
        | Refusal::ImportNotApproved { .. }
        | Refusal::ClusterFull { .. }
        | Refusal::NoRelease { .. }
        | Refusal::NoPrevious { .. }
        | Refusal::LastManager { .. }
        | Refusal::Level { .. }
        | Refusal::IsManager { .. }
        | Refusal::NodeIsUp { .. }
        | Refusal::MayStillRun { .. }
        | Refusal::Owned { .. }
        | Refusal::GoesWithStack { .. }
        | Refusal::NetworkInUse { .. }
        | Refusal::PortInUse { .. }
        | Refusal::AddressInUse { .. }
        | Refusal::NotFree { .. }
        | Refusal::SubnetOverlap { .. }
        | Refusal::SubnetOfNode { .. } => Code::FailedPrecondition,
    }
}
