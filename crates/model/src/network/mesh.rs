//! Keys and endpoints of the WireGuard mesh between nodes.

use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;

use serde::{Deserialize, Deserializer, Serialize, Serializer};

/// The default UDP port of the mesh, next to Swarm's 2377. Docker's 4789 is avoided because it is the VXLAN port, which
/// some hypervisors and NICs intercept.
pub const MESH_PORT: u16 = 2378;

/// A node's WireGuard public key (X25519), formatted as hexadecimal. The key changes whenever the process that holds
/// the key pair restarts.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct MeshKey([u8; 32]);

/// The error returned for an invalid WireGuard public key.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid mesh key {0:?}: expected 64 hexadecimal digits")]
pub struct ParseMeshKeyError(String);

impl MeshKey {
    pub const fn new(bytes: [u8; 32]) -> Self {
        Self(bytes)
    }

    pub const fn bytes(&self) -> &[u8; 32] {
        &self.0
    }
}

impl fmt::Display for MeshKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&hex::encode(self.0))
    }
}

impl fmt::Debug for MeshKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "MeshKey({self})")
    }
}

impl FromStr for MeshKey {
    type Err = ParseMeshKeyError;

    fn from_str(text: &str) -> Result<Self, ParseMeshKeyError> {
        let error = || ParseMeshKeyError(text.chars().take(80).collect());
        let mut bytes = [0; 32];
        hex::decode_to_slice(text, &mut bytes).map_err(|_| error())?;
        Ok(Self(bytes))
    }
}

impl Serialize for MeshKey {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        serializer.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for MeshKey {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        let text = std::borrow::Cow::<str>::deserialize(deserializer)?;
        text.parse().map_err(serde::de::Error::custom)
    }
}

/// A node's WireGuard endpoint, as reported by the node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct WireGuardEndpoint {
    /// The node's public key.
    pub key: MeshKey,
    /// The address at which other nodes reach this node.
    pub address: IpAddr,
    /// The UDP listen port.
    pub port: u16,
    /// The TCP address at which the node serves images to other nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub images: Option<SocketAddr>,
    /// The size in bytes of the largest packet that the node accepts from other nodes. `None` if not reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub mtu: Option<u32>,
    /// A copy of [`crate::Node::stale_since`] in the assignments of other nodes. A reported value is ignored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub stale_since: Option<u64>,
    /// A copy of [`crate::Node::terminates_tls`] in the assignments of other nodes. A reported value is ignored.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub terminates_tls: bool,
}

impl WireGuardEndpoint {
    /// Returns the UDP socket address of the endpoint.
    pub fn endpoint(&self) -> SocketAddr {
        SocketAddr::new(self.address, self.port)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mesh_keys_round_trip_through_strings() {
        let key = MeshKey::new(std::array::from_fn(|index| index as u8 * 7));
        assert_eq!(key.to_string().parse(), Ok(key));
        for bad in ["", "00", &"0".repeat(63), &"0".repeat(65), &"g".repeat(64), &"+0".repeat(32), &"é".repeat(32)] {
            assert!(bad.parse::<MeshKey>().is_err(), "{bad}");
        }
    }
}
