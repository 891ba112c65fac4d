//! Addresses that users choose for standalone containers outside of their node's parts of a network (ADR 40).

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{NetworkId, NodeId};

/// A node wants one address of a network for a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressClaim {
    /// Of which network.
    pub network: NetworkId,
    /// Which address.
    pub address: IpAddr,
    /// Who wants it.
    pub node: NodeId,
    /// The container's name.
    pub container: String,
    /// By this the node tells the verdict from that on an earlier claim of its own.
    pub ticket: u64,
    /// The version of the state that it came with: by this managers tell another node's answer from one to an earlier claim.
    pub since: u64,
    /// What has come of it.
    pub verdict: ClaimVerdict,
}

/// What has come of a claim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ClaimVerdict {
    /// The node in whose part the address lies has not answered yet.
    Open,
    /// The address is the claimant's for as long as it claims it.
    Granted,
    /// Who has the address, in words.
    Taken(String),
}

impl AddressClaim {
    /// A claim as its node makes it.
    pub const fn new(network: NetworkId, address: IpAddr, node: NodeId, container: String, ticket: u64) -> Self {
        Self { network, address, node, container, ticket, since: 0, verdict: ClaimVerdict::Open }
    }

    /// Whether nobody else may come to have the address.
    pub const fn stands(&self) -> bool {
        !matches!(self.verdict, ClaimVerdict::Taken(_))
    }

    /// Whether the address is at the claimant.
    pub const fn is_granted(&self) -> bool {
        matches!(self.verdict, ClaimVerdict::Granted)
    }
}
