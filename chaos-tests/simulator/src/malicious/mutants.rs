//! Mutants (deliberate bugs) that each disable one of the managers' defences against a malicious worker.

use model::{ContainerStatus, NodeDescription, TaskStatus};

/// A defence to disable.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Mutant {
    /// A joining machine gets the node ID that it requests.
    JoinerChoosesId,
    /// A node receives the secrets of other nodes' tasks.
    SendsAllSecrets,
    /// An engine label, which the node itself reports, selects it to terminate TLS.
    TrustsEngineLabels,
    /// A node receives networks on which it has no task.
    SendsAllNetworks,
    /// A node may report the status of any task.
    TrustsTaskIds,
    /// The task addresses that a node reports are not validated.
    TrustsAddresses,
    /// The container ID that a node reports is not validated.
    TrustsContainerIds,
    /// A standalone container may take a service's DNS name.
    TrustsDnsNames,
    /// A node can grant its own static IP claim, although only the node that owns the address block may do so.
    ClaimantGrantsOwnClaim,
    /// A node may use another node's mesh endpoint.
    TrustsEndpoints,
    /// A node may use another node's mesh key.
    SharesMeshKeys,
    /// Hostnames and error messages are stored without sanitizing.
    KeepsRawText,
    /// Long labels are not truncated.
    KeepsLongLabels,
    /// Messages are written to the log without rate limiting.
    NeverThrottles,
    /// A session stays valid after its node has left.
    KeepsOldSessions,
}

impl Mutant {
    /// Every mutant, with the name of the invariant that must catch it.
    pub const ALL: &[(Self, &str)] = &[
        (Self::JoinerChoosesId, "labels"),
        (Self::SendsAllSecrets, "secrets"),
        (Self::TrustsEngineLabels, "keys"),
        (Self::SendsAllNetworks, "networks"),
        (Self::TrustsTaskIds, "reports"),
        (Self::TrustsAddresses, "addresses"),
        (Self::TrustsContainerIds, "containers"),
        (Self::TrustsDnsNames, "names"),
        (Self::ClaimantGrantsOwnClaim, "routes"),
        (Self::TrustsEndpoints, "mesh"),
        (Self::SharesMeshKeys, "mesh"),
        (Self::KeepsRawText, "text"),
        (Self::KeepsLongLabels, "size"),
        (Self::NeverThrottles, "rate"),
        (Self::KeepsOldSessions, "membership"),
    ];

    /// Undoes part of the validation of a node description.
    pub(super) fn description(self, sent: NodeDescription, valid: Option<NodeDescription>) -> Option<NodeDescription> {
        match self {
            Self::TrustsEndpoints => valid.or(Some(sent)),
            Self::KeepsRawText => valid.map(|valid| NodeDescription { hostname: sent.hostname, ..valid }),
            Self::KeepsLongLabels => valid.map(|mut valid| {
                valid.labels.extend(sent.labels.into_iter().filter(|(_, value)| value.len() > 1 << 10));
                valid
            }),
            _ => valid,
        }
    }

    /// Undoes part of the validation of a task status.
    pub(super) fn status(self, sent: TaskStatus, valid: Option<TaskStatus>) -> Option<TaskStatus> {
        match self {
            Self::TrustsAddresses => valid.map(|valid| TaskStatus { container: sent.container, ..valid }),
            Self::TrustsContainerIds => valid.or_else(|| {
                let container = sent.container.clone().map(|it| ContainerStatus { attachments: Vec::new(), ..it });
                Some(TaskStatus { container, ..sent })
            }),
            Self::KeepsRawText => valid.map(|valid| TaskStatus { error: sent.error, ..valid }),
            _ => valid,
        }
    }
}
