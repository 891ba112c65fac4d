//! Turns a finding into a problem with an explanation. Only the findings that are shown are explained. Pure.

use explain::findings::{Finding, Severity, Target};
use serde::Serialize;

use crate::cluster::Snapshot;
use crate::views::why::Why;

/// A [`Finding`] as the browser receives it.
#[derive(Debug, Serialize)]
#[cfg_attr(test, derive(ts_rs::TS))]
pub struct Problem {
    /// Stays the same for as long as the object needs attention.
    pub key: String,
    #[cfg_attr(test, ts(as = "crate::test_bindings::Severity"))]
    pub severity: Severity,
    #[cfg_attr(
        test,
        ts(type = "'quorum' | 'node' | 'service' | 'maintenance' | 'certificate' | 'backup' | 'standby'")
    )]
    pub kind: &'static str,
    /// The name of the service, the ID of the node, or the host of the certificate. Empty for the quorum.
    pub target: String,
    pub title: String,
    pub why: Why,
}

impl Problem {
    /// Explains `finding`.
    pub fn new(snapshot: &Snapshot, finding: Finding<'_>) -> Self {
        let kind = match finding.target {
            Target::Quorum => "quorum",
            Target::RootCa | Target::Certificate(_) => "certificate",
            Target::Node(_) => "node",
            Target::Service(_) => "service",
            Target::Maintenance(_) => "maintenance",
            Target::Repository(_)
            | Target::Replacement(_)
            | Target::Schedule(_)
            | Target::Uncovered(_)
            | Target::ClusterState
            | Target::Storage(_)
            | Target::Hold(_)
            | Target::OldVersions(_)
            | Target::BackupLimit => "backup",
            Target::Standby(_) | Target::Failover(_) => "standby",
        };
        let target = finding.target.id();
        let mut why = Why::from(finding.explain(snapshot));
        if let Target::Service(service) = finding.target {
            why = why.with_failure_of(snapshot, service);
        }

        Self { key: format!("{kind}/{target}"), severity: finding.severity, kind, target, title: finding.title, why }
    }
}
