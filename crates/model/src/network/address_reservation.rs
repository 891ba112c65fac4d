//! Reservations of static addresses for standalone containers, outside their node's address blocks.

use std::net::IpAddr;

use serde::{Deserialize, Serialize};

use crate::{NetworkId, NodeId};

/// A node's request to reserve one address of a network for a container.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddressClaim {
    pub network: NetworkId,
    pub address: IpAddr,
    /// The node that requests the address.
    pub node: NodeId,
    /// The container's name.
    pub container: String,
    /// An id that the node chooses for this claim. The node uses it to ignore responses to earlier claims.
    pub ticket: u64,
    /// The version of the cluster state at which the claim was recorded. Managers use it to ignore responses that other
    /// nodes gave to earlier claims.
    pub since: u64,
    pub status: ReservationStatus,
}

/// The outcome of an address claim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReservationStatus {
    /// The claim is pending: the node that owns the enclosing address block has not responded yet.
    Open,
    /// The address is reserved for the claiming node for as long as the claim exists.
    Granted,
    /// The address is in use. The string describes the current holder.
    Taken(String),
}

impl AddressClaim {
    /// Creates a pending claim.
    pub const fn new(network: NetworkId, address: IpAddr, node: NodeId, container: String, ticket: u64) -> Self {
        Self { network, address, node, container, ticket, since: 0, status: ReservationStatus::Open }
    }

    /// Returns whether the claim is pending or granted, in which case the address must not be allocated elsewhere.
    pub const fn is_active(&self) -> bool {
        !matches!(self.status, ReservationStatus::Taken(_))
    }

    /// Returns whether the address is reserved for the claiming node.
    pub const fn is_granted(&self) -> bool {
        matches!(self.status, ReservationStatus::Granted)
    }
}
