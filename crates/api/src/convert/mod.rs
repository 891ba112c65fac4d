//! Conversions between model and wire types. Both sides are built field by field, so that a forgotten field does not
//! compile.
//!
//! Model to wire uses `From` and cannot fail. Wire to model uses `TryFrom` with [`crate::Error`], which names the
//! message, the field and its value. An absent submessage gets its default only if an empty one would mean the same. An
//! unknown enum number is an error.
//!
//! - `container`, `security`, `mount`, `resources`: container specs
//! - `network`, `service`, `route`, `secret`: user-specified specs
//! - `object`, `task`, `volume`, `assignment`: store objects and agent assignments
//! - `cluster`: nodes, users and cluster settings
//! - `audit`: the audit log and stack releases
//! - `canary`: the settings, status and request counts of canary releases
//! - [`encoding`]: the macro that converts a message from one list of its fields. Managers and agents use it too.

mod alert;
mod assignment;
mod audit;
mod backup;
mod canary;
mod cluster;
mod container;
pub mod encoding;
mod grants;
mod load;
mod mount;
mod network;
mod object;
mod probe;
mod resources;
mod route;
mod schedule;
mod secret;
mod security;
mod service;
mod standby;
mod table;
mod task;
mod volume;
mod volume_policy;

use std::str::FromStr;
use std::time::Duration;

use crate::Error;
pub use task::RevisionSpecs;

/// Converts a list of wire values to model values, stopping at the first error.
fn from_wire_list<W, M>(items: impl IntoIterator<Item = W>) -> Result<Vec<M>, Error>
where
    M: TryFrom<W, Error = Error>,
{
    items.into_iter().map(M::try_from).collect()
}

fn to_wire_list<M, W: From<M>>(items: impl IntoIterator<Item = M>) -> Vec<W> {
    items.into_iter().map(W::from).collect()
}

/// Converts a required submessage. Returns [`Error::Missing`] if it is absent.
fn required<W, M: TryFrom<W, Error = Error>>(part: Option<W>, name: &'static str) -> Result<M, Error> {
    part.ok_or(Error::Missing(name))?.try_into()
}

/// Converts an optional submessage, using the default if it is absent.
fn or_default<W, M: TryFrom<W, Error = Error> + Default>(part: Option<W>) -> Result<M, Error> {
    part.map_or_else(|| Ok(M::default()), M::try_from)
}

/// Parses a field that is encoded as a string, such as an id, an address or a subnet.
pub(crate) fn parse_field<T: FromStr>(field: &'static str, text: String) -> Result<T, Error> {
    text.parse().map_err(|_| Error::invalid(field, text))
}

fn parse_list<T: FromStr>(field: &'static str, items: Vec<String>) -> Result<Vec<T>, Error> {
    items.into_iter().map(|item| parse_field(field, item)).collect()
}

fn parse_optional<T: FromStr>(field: &'static str, item: Option<String>) -> Result<Option<T>, Error> {
    item.map(|item| parse_field(field, item)).transpose()
}

fn strings<T: ToString>(items: impl IntoIterator<Item = T>) -> Vec<String> {
    items.into_iter().map(|item| item.to_string()).collect()
}

/// Converts a duration to nanoseconds, saturating at about 584 years.
fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

fn port(field: &'static str, number: u32) -> Result<u16, Error> {
    u16::try_from(number).map_err(|_| Error::invalid(field, number))
}

/// Implements conversions between a model enum and the wire enum of the same name, variant by variant.
macro_rules! enums {
    ($($name:ident { $($variant:ident),+ $(,)? })+) => {$(
        impl From<model::$name> for crate::types::$name {
            fn from(value: model::$name) -> Self {
                match value {
                    $(model::$name::$variant => Self::$variant,)+
                }
            }
        }

        impl From<crate::types::$name> for model::$name {
            fn from(value: crate::types::$name) -> Self {
                match value {
                    $(crate::types::$name::$variant => Self::$variant,)+
                }
            }
        }

        impl crate::convert::WireEnum for model::$name {
            fn from_number(field: &'static str, number: i32) -> Result<Self, Error> {
                crate::types::$name::try_from(number)
                    .map(Self::from)
                    .map_err(|_| Error::invalid(field, number))
            }

            fn number(self) -> i32 {
                crate::types::$name::from(self).into()
            }
        }
    )+};
}

/// A model enum that is encoded as a number on the wire.
pub trait WireEnum: Sized {
    /// Converts the wire `number` of `field`. An unknown number is an error and never falls back to a default.
    fn from_number(field: &'static str, number: i32) -> Result<Self, Error>;
    /// Returns the number that represents the variant on the wire.
    fn number(self) -> i32;
}

enums! {
    NamespaceMode { Private, Host }
    CgroupnsMode { Default, Private, Host }
    SystemdMode { Detect, Never, Always }
    Propagation { Rprivate, Private, Rshared, Shared, Rslave, Slave }
    Recursive { Enabled, Disabled, Writable, Readonly }
    Health { None, Starting, Healthy, Unhealthy, Unready }
    RestartCondition { No, OnFailure, Always, UnlessStopped }
    LogDriver { JsonFile, Local, None, Journald, Syslog, Default, Fluentd, Gelf }
    Protocol { Tcp, Udp, Sctp }
    BackendProtocol { Http, H2c, Https }
    StandbyMode { Keep, Refresh, Discard }
    MovePhase { Copying, Stopping, Verifying, Releasing, Activating, Returning, Cleaning, Complete, Failed }
    MoveOutcome { Working, Retrying, Done, Failed }
    PublishMode { Ingress, Host }
    EndpointMode { Vip, Dnsrr, Container }
    DependencyCondition { ServiceStarted, ServiceHealthy, ServiceCompletedSuccessfully }
    MemberRole { Sidecar, InitStep, CompletingSidecar }
    OverlapPolicy { Skip, Queue, Replace }
    Failover { Manual, Auto }
    RunState { Queued, Running, Succeeded, Failed, TimedOut, Cancelled, Missed }
    NodeState { Unknown, Ready, Down }
    NodeRole { Worker, Manager }
    Availability { Active, Pause, Drain }
    FailureAction { Pause, Continue, Rollback, Auto }
    UpdateOrder { Auto, StopFirst, StartFirst }
    Promotion { Auto, Manual }
    NeedKind { Condition, Success }
    ReleaseStatus { Running, Succeeded, Paused, RolledBack, Replaced }
    RollbackSecrets { Auto, Restore, Keep }
    StorageCheck { Unanswered, UnchangedSoFar, Unchanged, Changed }
    CanaryPhase { Starting, Observing, Waiting, Inconclusive, Promoted, Failed, Aborted }
    UpdateState { Updating, Paused, Completed, RollbackStarted, RollbackPaused, RollbackCompleted }
    BackupContent { Files, Dump }
    ContainerPhase { Created, Running, Paused, Restarting, Exited, Removing, Dead }
}
