//! Liveness and path MTU probes, which nodes exchange inside the tunnel on the VXLAN port. A node running an older
//! release drops a probe as an invalid VXLAN packet and does not respond.

/// Length in bytes of the headers around a probe: 40 for IPv6 and 8 for UDP.
const HEADERS_LEN: usize = 48;
const KEEPALIVE: u8 = 0;
const MTU_REQUEST: u8 = 1;
const MTU_ACK: u8 = 2;
const ROAMED: u8 = 3;

/// The size in bytes of the MTU probe that serves as an echo request. It is below every real MTU.
pub const ECHO_LEN: u16 = 64;

/// A control message between two nodes of the mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Probe {
    /// Shows that the sender is alive. The packet is not empty, so WireGuard itself responds within 10 s.
    Keepalive,
    /// Notifies the receiver that its packets arrive from an address other than the one it advertises. The receiver is
    /// behind NAT and must send periodic keepalives to stay reachable.
    Roamed,
    /// An MTU probe, padded so that its IP packet has this size in bytes.
    MtuRequest(u16),
    /// Acknowledges an MTU probe of this size in bytes.
    MtuAck(u16),
}

impl Probe {
    /// Encodes the probe as a UDP payload. An MTU request is padded to the packet size that it tests.
    pub fn encode(self) -> Vec<u8> {
        let (kind, length, size) = match self {
            Self::Keepalive => return vec![KEEPALIVE],
            Self::Roamed => return vec![ROAMED],
            Self::MtuRequest(length) => (MTU_REQUEST, length, usize::from(length).saturating_sub(HEADERS_LEN).max(3)),
            Self::MtuAck(length) => (MTU_ACK, length, 3),
        };
        let [high, low] = length.to_be_bytes();
        let mut datagram = vec![kind, high, low];
        datagram.resize(size, 0);
        datagram
    }

    /// Decodes a UDP payload. Returns `None` if it is not a probe or is truncated.
    pub fn decode(datagram: &[u8]) -> Option<Self> {
        match *datagram {
            [KEEPALIVE] => Some(Self::Keepalive),
            [ROAMED] => Some(Self::Roamed),
            [MTU_ACK, high, low] => Some(Self::MtuAck(u16::from_be_bytes([high, low]))),
            [MTU_REQUEST, high, low, ..] => {
                let length = u16::from_be_bytes([high, low]);
                (datagram.len() + HEADERS_LEN == usize::from(length)).then_some(Self::MtuRequest(length))
            }
            _ => None,
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn probes_round_trip_and_truncation_is_detected(length in 51u16.., cut in 1usize..) {
            for probe in [Probe::Keepalive, Probe::Roamed, Probe::MtuRequest(length), Probe::MtuAck(length)] {
                prop_assert_eq!(Probe::decode(&probe.encode()), Some(probe));
            }
            let request = Probe::MtuRequest(length).encode();
            prop_assert_eq!(Probe::decode(&request[..request.len().saturating_sub(cut)]), None);
        }
    }
}
