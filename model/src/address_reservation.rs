//! Reservations of static addresses for standalone containers, outside their node's address blocks (ADR 40).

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
    /// An id chosen by the node, so that it can distinguish the response to this claim from a response to an earlier
    /// one.
    pub ticket: u64,
    /// The state version at which the claim was recorded. Managers use it to distinguish another node's response to
    /// this claim from a response to an earlier one.
    pub since: u64,
    pub verdict: ReservationStatus,
}

/// The outcome of an address claim.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum ReservationStatus {
    /// The node whose address block contains the address has not responded yet.
    Open,
    /// The address is reserved for the claiming node for as long as the claim exists.
    Granted,
    /// The address is in use. The string describes the current holder.
    Taken(String),
}

impl AddressClaim {
    /// Creates a pending claim.
    pub const fn new(network: NetworkId, address: IpAddr, node: NodeId, container: String, ticket: u64) -> Self {
        Self { network, address, node, container, ticket, since: 0, verdict: ReservationStatus::Open }
    }

    /// Returns whether the claim is pending or granted, in which case the address must not be allocated elsewhere.
    pub const fn is_active(&self) -> bool {
        !matches!(self.verdict, ReservationStatus::Taken(_))
    }

    /// Returns whether the address is reserved for the claiming node.
    pub const fn is_granted(&self) -> bool {
        matches!(self.verdict, ReservationStatus::Granted)
    }
}
