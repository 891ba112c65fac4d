//! Converts errors to gRPC statuses. The messages are shown to the user.

use api::rejected_setting::RejectedSetting;
use tonic::{Code, Status};

use crate::error::Error;
use crate::state::ApplyError;

/// Converts `error` to a gRPC status with the same message.
pub fn to_status(error: &Error) -> Status {
    let mut status = Status::new(code(error), error.to_string());
    let (service, attributes, value) = match error {
        Error::Rejected(ApplyError::Route { service, route, .. }) => (service, model::ROUTES_ATTRIBUTE, route.clone()),
        Error::Rejected(ApplyError::ProxyPort { service, port, .. }) => (service, "ports", port.to_string()),
        Error::Rejected(ApplyError::UnprotectedPort { service, published, target, .. }) => {
            (service, "ports", published.unwrap_or(*target).to_string())
        }
        Error::Rejected(
            ApplyError::ReplicasOnVolume { service, target, .. } | ApplyError::StorageChange { service, target, .. },
        ) if !target.is_empty() => (service, "volumes", target.clone()),
        Error::Rejected(ApplyError::SizeLimit { kind: "service", name, .. }) => (name, "deploy", "size".to_owned()),
        _ => return status,
    };
    RejectedSetting { kind: "service", name: service, attributes, value: &value }.attach(&mut status);
    status
}

fn code(error: &Error) -> Code {
    match error {
        Error::Rejected(refusal) => apply_error_code(refusal),
        Error::TooLarge { .. } | Error::PublicKey | Error::Backup(_) => Code::InvalidArgument,
        // Callers retry these errors on the next leader, which can detect whether the request was already applied.
        Error::NotLeader
        | Error::OutcomeUnknown
        | Error::Upgrading { .. }
        | Error::Behind { .. }
        | Error::OutdatedManager { .. }
        | Error::Unreachable { .. }
        | Error::Membership { .. }
        | Error::Stopped { .. }
        | Error::NotReady { .. } => Code::Unavailable,
        Error::Locked | Error::Unreadable { .. } | Error::OutdatedNode | Error::WouldLoseQuorum { .. } => {
            Code::FailedPrecondition
        }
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
        | Error::Unrecordable { .. }
        | Error::Ca { .. }
        | Error::NodeKey(_)
        | Error::Random
        | Error::Thread { .. } => Code::Internal,
    }
}

fn apply_error_code(refusal: &ApplyError) -> Code {
    match refusal {
        ApplyError::Stale { .. } => Code::Aborted,
        ApplyError::NotFound { .. } => Code::NotFound,
        ApplyError::AlreadyExists { .. } => Code::AlreadyExists,
        ApplyError::Name(_)
        | ApplyError::Invalid { .. }
        | ApplyError::UnprotectedPort { .. }
        | ApplyError::ReplicasOnVolume { .. }
        | ApplyError::StorageChange { .. }
        | ApplyError::TooManyReplicas { .. }
        | ApplyError::AddressOutsideSubnet { .. }
        | ApplyError::TooManyPorts { .. }
        | ApplyError::TooManyRules { .. }
        | ApplyError::SubnetTooSmall { .. }
        | ApplyError::CannotScale { .. }
        | ApplyError::CannotBeGlobal { .. }
        | ApplyError::JobRestarts { .. }
        | ApplyError::Immutable { .. }
        | ApplyError::TaskOfSwarmService { .. }
        | ApplyError::Singleton { .. }
        | ApplyError::CannotRebalance { .. }
        | ApplyError::NotInStack { .. }
        | ApplyError::Duplicate { .. }
        | ApplyError::TooLarge { .. }
        | ApplyError::SizeLimit { .. }
        | ApplyError::Empty { .. }
        | ApplyError::InUse { .. }
        | ApplyError::DependencyCycle { .. }
        | ApplyError::InvalidDesiredState { .. } => Code::InvalidArgument,
        ApplyError::KeyMismatch { .. } | ApplyError::DuplicateMeshKey { .. } => Code::AlreadyExists,
        ApplyError::NotInSwarm
        | ApplyError::CannotRun { .. }
        | ApplyError::TaskOfIdleService { .. }
        | ApplyError::ClusterFull { .. }
        | ApplyError::NoRelease { .. }
        | ApplyError::ReleaseVolumeGone { .. }
        | ApplyError::NoPreviousSpec { .. }
        | ApplyError::Canary { .. }
        | ApplyError::LastManager { .. }
        | ApplyError::FeatureLevel { .. }
        | ApplyError::IsManager { .. }
        | ApplyError::NodeIsUp { .. }
        | ApplyError::MayStillRun { .. }
        | ApplyError::NodeHasVolumes { .. }
        | ApplyError::NodeHasCopiedVolumes { .. }
        | ApplyError::NodeHasLastCopy { .. }
        | ApplyError::VolumeInUse { .. }
        | ApplyError::NameConflict { .. }
        | ApplyError::OwnedByStack { .. }
        | ApplyError::NetworkInUse { .. }
        | ApplyError::PortInUse { .. }
        | ApplyError::HeldByOrphan { .. }
        | ApplyError::Route { .. }
        | ApplyError::ProxyPort { .. }
        | ApplyError::AddressInUse { .. }
        | ApplyError::AddressUnavailable { .. }
        | ApplyError::SubnetOverlap { .. }
        | ApplyError::NodeSubnetOverlap { .. } => Code::FailedPrecondition,
    }
}
