//! Liveness and path MTU probes, which nodes exchange inside the tunnel on the VXLAN port. A node running an older
//! release sees an invalid client packet and does not respond.

/// Length in bytes of the headers around a probe: 40 for IPv6 and 8 for UDP.
const AROUND: usize = 48;
const HERE: u8 = 0;
const ASK: u8 = 1;
const CAME: u8 = 2;
const STRAYED: u8 = 3;

/// A control message between two nodes of the mesh.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Sign {
    /// Shows that the sender is alive. The packet is not empty, so WireGuard itself responds within 10 s.
    Here,
    /// Notifies the receiver that its observed endpoint differs from the advertised one, so it must send periodic
    /// keepalives to stay reachable.
    Strayed,
    /// An MTU probe, padded so that its IP packet has this size in bytes.
    Ask(u16),
    /// Acknowledges an MTU probe of this size in bytes.
    Came(u16),
}

impl Sign {
    /// Encodes the probe as a UDP payload. An MTU request is padded to the packet size that it tests.
    pub fn datagram(self) -> Vec<u8> {
        let (kind, length, size) = match self {
            Self::Here => return vec![HERE],
            Self::Strayed => return vec![STRAYED],
            Self::Ask(length) => (ASK, length, usize::from(length).saturating_sub(AROUND).max(3)),
            Self::Came(length) => (CAME, length, 3),
        };
        let [high, low] = length.to_be_bytes();
        let mut datagram = vec![kind, high, low];
        datagram.resize(size, 0);
        datagram
    }

    /// Decodes a UDP payload. Returns `None` if it is not a probe or is truncated.
    pub fn read(datagram: &[u8]) -> Option<Self> {
        match *datagram {
            [HERE] => Some(Self::Here),
            [STRAYED] => Some(Self::Strayed),
            [CAME, high, low] => Some(Self::Came(u16::from_be_bytes([high, low]))),
            [ASK, high, low, ..] => {
                let length = u16::from_be_bytes([high, low]);
                (datagram.len() + AROUND == usize::from(length)).then_some(Self::Ask(length))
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
        fn what_is_said_is_heard(length in 51u16.., cut in 1usize..) {
            for sign in [Sign::Here, Sign::Strayed, Sign::Ask(length), Sign::Came(length)] {
                prop_assert_eq!(Sign::read(&sign.datagram()), Some(sign));
            }
            let question = Sign::Ask(length).datagram();
            prop_assert_eq!(Sign::read(&question[..question.len().saturating_sub(cut)]), None);
        }
    }
}
