//! Derives the names of a node's kernel objects.

use std::fmt;

use model::{ContainerId, NetworkId, NodeId};
use serde::{Deserialize, Deserializer, Serialize};

use crate::hash::{base36, stable_hash};

/// The number of base-36 digits in a key. 36^6 is about two billion, enough to distinguish the daemons that share a
/// kernel.
const KEY_LEN: usize = 6;
/// The number of digits in an interface name's suffix. With "o" and the key, the name has the maximum length of 15
/// characters.
const DEVICE_LEN: usize = 8;

/// Six characters from `0-9a-z` that distinguish this node's interfaces, tables and cgroups from those of other daemons
/// on the same kernel.
///
/// All keys have the same length, so no key is a prefix of another.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
#[serde(transparent)]
pub struct NodeKey(String);

impl NodeKey {
    /// Derives the key from a node ID.
    pub fn from_node_id(node: NodeId) -> Self {
        Self(base36(stable_hash(&[b"node", node.to_string().as_bytes()]), KEY_LEN))
    }

    pub fn as_str(&self) -> &str {
        &self.0
    }

    /// Returns the name prefix of this node's interfaces.
    pub fn device_prefix(&self) -> String {
        format!("o{}", self.0)
    }

    /// Returns the 15-character name of the host side of a veth pair. The name is deterministic, so a restarted daemon
    /// finds the interface again.
    pub fn device(&self, container: ContainerId, network: NetworkId) -> String {
        let hash = stable_hash(&[b"veth", &container.digits(), network.to_string().as_bytes()]);
        ["o", &self.0, &base36(hash, DEVICE_LEN)].concat()
    }

    /// Returns the name of the mesh interface. It is shorter than all other interface names, so it cannot collide with
    /// them.
    pub fn mesh_device(&self) -> String {
        format!("o{}mesh", self.0)
    }

    /// Returns the name of the interface that carries published-port traffic between nodes. It is shorter than veth and
    /// bridge names, so it cannot collide with them.
    pub fn ingress_device(&self) -> String {
        format!("o{}ingress", self.0)
    }

    /// Returns the name of the sending side of the veth pair that re-injects packets accepted by the host firewall.
    ///
    /// Neither side uses the name prefix of container interfaces, so that the rules treat the packets as external
    /// traffic.
    pub fn reinject_tx_device(&self) -> String {
        format!("q{}asks", self.0)
    }

    /// Returns the interface index of [`Self::reinject_tx_device`].
    ///
    /// The index is far above those that the kernel assigns after a boot, so a saved rule that has it cannot send
    /// packets through another interface.
    pub fn reinject_tx_index(&self) -> u32 {
        const FIRST: u32 = 1 << 24;
        FIRST + (stable_hash(&[b"reinject", self.0.as_bytes()]) % u64::from(FIRST)) as u32
    }

    /// Returns the name of the receiving side of the veth pair that re-injects packets accepted by the host firewall.
    pub fn reinject_rx_device(&self) -> String {
        format!("q{}asked", self.0)
    }

    /// Returns the name of the interface on which the packets of an [`OutsideClient`](crate::OutsideClient) arrive.
    pub fn probe_device(&self) -> String {
        format!("q{}probe", self.0)
    }

    /// Returns the priority of the policy routing rules that select routes by mark. The rules precede the main table,
    /// and the priority differs between daemons on one kernel.
    pub fn rule_priority(&self) -> u32 {
        10_000 + (stable_hash(&[b"rule", self.0.as_bytes()]) % 10_000) as u32
    }

    /// Returns the generated name of a network's bridge, which it has unless the user chose one.
    pub fn bridge(&self, network: NetworkId) -> String {
        let hash = stable_hash(&[b"bridge", network.to_string().as_bytes()]);
        format!("o{}{}", self.0, base36(hash, DEVICE_LEN))
    }

    /// Returns the interface alias that marks an interface as belonging to this node. Used for interfaces whose name
    /// Orca cannot choose.
    pub fn alias(&self) -> String {
        format!("orca {}", self.0)
    }

    /// Returns the interface alias of this node's bridges. It identifies those that have a custom name.
    pub fn bridge_alias(&self) -> String {
        format!("orca {} bridge", self.0)
    }

    /// Returns the MAC address of a network's bridge. Without a fixed address, a bridge takes the lowest address of its
    /// ports, and containers keep sending to the old one after that port is removed.
    pub fn bridge_mac(&self, network: NetworkId) -> [u8; 6] {
        let [a, b, c, d, ..] = stable_hash(&[b"mac", self.0.as_bytes(), network.to_string().as_bytes()]).to_be_bytes();
        [0x02, 0x6f, a, b, c, d]
    }

    /// Returns the name of this node's nftables table.
    pub fn table(&self) -> String {
        format!("orca_{}", self.0)
    }

    /// Returns the name of the temporary table of an [`OutsideClient`](crate::OutsideClient).
    pub fn probe_table(&self) -> String {
        format!("orca_{}_probe", self.0)
    }

    /// Returns the route metric that identifies this node's IPv6 addresses on the loopback interface. IPv6 addresses
    /// cannot have a label.
    pub fn address_metric(&self) -> u32 {
        0x6f00_0000 | (stable_hash(&[b"metric", self.0.as_bytes()]) as u32 & 0x00ff_ffff)
    }

    /// Returns the label of this node's IPv4 addresses on the loopback interface.
    pub fn address_label(&self) -> String {
        format!("lo:o{}", self.0)
    }
}

impl fmt::Display for NodeKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl<'de> Deserialize<'de> for NodeKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = String::deserialize(deserializer)?;
        if text.len() == KEY_LEN && text.bytes().all(|b| matches!(b, b'0'..=b'9' | b'a'..=b'z')) {
            return Ok(Self(text));
        }
        Err(serde::de::Error::custom("invalid node key: expected six characters from 0-9 and a-z"))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn kernel_object_names_are_stable() {
        // A restarted daemon of any later release must derive the same names.
        let key = NodeKey::from_node_id(NodeId::from_random(1));
        let device = key.device(ContainerId::from_random([7; 32]), NetworkId::from_random(2));
        assert_eq!((key.as_str(), device.as_str()), ("2iaz4p", "o2iaz4parex5j33"));
    }

    proptest! {
        #[test]
        fn device_names_are_unique_and_within_length_limit(node: u128, container: [u8; 32], networks: (u128, u128)) {
            let key = NodeKey::from_node_id(NodeId::from_random(node));
            let device = |n| key.device(ContainerId::from_random(container), NetworkId::from_random(n));
            prop_assert_eq!(device(networks.0).len(), 15);
            prop_assert!(device(networks.0).starts_with(&key.device_prefix()));
            prop_assert_eq!(networks.0 == networks.1, device(networks.0) == device(networks.1));
            prop_assert!(key.address_label().len() <= 15);
            let json = serde_json::to_string(&key).unwrap();
            prop_assert_eq!(serde_json::from_str::<NodeKey>(&json).unwrap(), key);
        }
    }
}
