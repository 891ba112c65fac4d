//! The description of something that needs attention. Pure.

use model::{AlertKind, BackupRepository, Node, Service, Standby};
use serde::{Deserialize, Serialize};

/// From the most to the least urgent.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Severity {
    Critical,
    Warning,
    Info,
}

/// The object that needs attention.
#[derive(Clone, Copy)]
pub enum Target<'a> {
    Quorum,
    RootCa,
    Node(&'a Node),
    Service(&'a Service),
    /// The maintenance of this service, which hides none of its other problems.
    Maintenance(&'a Service),
    /// The certificate of this host.
    Certificate(&'a str),
    Repository(&'a BackupRepository),
    /// The volume of this repository, which was replaced.
    Replacement(&'a BackupRepository),
    /// The former schedule of this repository.
    Schedule(&'a BackupRepository),
    /// The data of this service that its backups or its standby lack.
    Uncovered(&'a Service),
    /// The backups of the cluster's state.
    ClusterState,
    /// The backup target with this name.
    Storage(&'a str),
    /// The hold on the backup target with this name.
    Hold(&'a str),
    /// The old versions in the backup target with this name.
    OldVersions(&'a str),
    /// The limits on the number of repositories.
    BackupLimit,
    Standby(&'a Standby),
    /// The last failover of this standby.
    Failover(&'a Standby),
}

/// Something that needs attention.
pub struct Finding<'a> {
    pub kind: AlertKind,
    pub severity: Severity,
    pub target: Target<'a>,
    pub title: String,
    /// Sentences in addition to what `orca why` says about the target.
    pub notes: Vec<String>,
}

impl Target<'_> {
    /// Returns what distinguishes the object from others of its type.
    pub fn id(self) -> String {
        match self {
            Self::Quorum | Self::RootCa => String::new(),
            Self::Node(node) => node.id.to_string(),
            Self::Service(service) | Self::Maintenance(service) => service.spec.name.clone(),
            Self::Certificate(host) => host.to_owned(),
            Self::Repository(repository) => repository.id.to_string(),
            Self::Replacement(repository) => format!("replaced:{}", repository.id),
            Self::Schedule(repository) => format!("ended:{}", repository.id),
            Self::Uncovered(service) => format!("uncovered:{}", service.spec.name),
            Self::ClusterState => "cluster".into(),
            Self::Storage(name) => format!("target:{name}"),
            Self::Hold(name) => format!("hold:{name}"),
            Self::OldVersions(name) => format!("versions:{name}"),
            Self::BackupLimit => "limit".into(),
            Self::Standby(standby) => standby.id.to_string(),
            Self::Failover(standby) => standby.last_failover.as_ref().map(|it| it.id.to_string()).unwrap_or_default(),
        }
    }
}
