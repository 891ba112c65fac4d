//! Reading and writing netlink messages and attributes (netlink(7), RFC 3549).

use std::net::IpAddr;

/// Size of `struct nlmsghdr` in bytes.
pub(crate) const HEADER_LEN: usize = 16;
/// This message is a request.
pub(crate) const NLM_F_REQUEST: u16 = 1;
/// Request an acknowledgement.
pub(crate) const NLM_F_ACK: u16 = 4;
/// Fail if the object already exists.
pub(crate) const NLM_F_EXCL: u16 = 0x200;
/// Replace the object if it exists.
pub(crate) const NLM_F_REPLACE: u16 = 0x100;
/// Create the object if it does not exist.
pub(crate) const NLM_F_CREATE: u16 = 0x400;
/// Add the object to the end of its list.
pub(crate) const NLM_F_APPEND: u16 = 0x800;
/// Return all matching objects.
pub(crate) const NLM_F_DUMP: u16 = 0x300;

const NESTED: u16 = 0x8000;

/// A buffer for encoding netlink attributes.
#[derive(Debug, Default)]
pub(crate) struct Attributes(Vec<u8>);

impl Attributes {
    /// Returns the encoded attributes.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    /// Appends an attribute with a raw value.
    pub(crate) fn bytes(&mut self, kind: u16, value: &[u8]) {
        self.0.extend(((value.len() + 4) as u16).to_ne_bytes());
        self.0.extend(kind.to_ne_bytes());
        self.0.extend(value);
        self.pad();
    }

    /// Appends a `u32` attribute in host byte order.
    pub(crate) fn number(&mut self, kind: u16, value: u32) {
        self.bytes(kind, &value.to_ne_bytes());
    }

    /// Appends a `u32` attribute in network byte order, as netfilter expects.
    pub(crate) fn be32(&mut self, kind: u16, value: u32) {
        self.bytes(kind, &value.to_be_bytes());
    }

    /// Appends a NUL-terminated string attribute.
    pub(crate) fn text(&mut self, kind: u16, value: &str) {
        let mut bytes = value.as_bytes().to_vec();
        bytes.push(0);
        self.bytes(kind, &bytes);
    }

    /// Appends a nested attribute. Its content must not exceed 64 KiB.
    pub(crate) fn nest(&mut self, kind: u16, content: impl FnOnce(&mut Self)) {
        let start = self.0.len();
        self.0.extend([0; 2]);
        self.0.extend((kind | NESTED).to_ne_bytes());
        content(self);
        let length = (self.0.len() - start) as u16;
        self.0[start..start + 2].copy_from_slice(&length.to_ne_bytes());
    }

    /// Appends bytes without an attribute header, such as a struct inside a nested attribute.
    pub(crate) fn raw(&mut self, bytes: &[u8]) {
        self.0.extend(bytes);
        self.pad();
    }

    fn pad(&mut self) {
        self.0.resize(self.0.len().next_multiple_of(4), 0);
    }
}

/// Netlink messages that are sent together. Each has a label that describes it in error messages.
#[derive(Debug, Default)]
pub(crate) struct Batch {
    content: Attributes,
    labels: Vec<String>,
}

impl Batch {
    /// Appends a message with its type, flags, family-specific header and attributes.
    pub(crate) fn message(
        &mut self,
        label: impl Into<String>,
        kind: u16,
        flags: u16,
        header: &[u8],
        content: impl FnOnce(&mut Attributes),
    ) {
        let start = self.content.0.len();
        self.labels.push(label.into());
        let buffer = &mut self.content.0;
        buffer.extend([0; 4]);
        buffer.extend(kind.to_ne_bytes());
        buffer.extend((flags | NLM_F_REQUEST).to_ne_bytes());
        buffer.extend((self.labels.len() as u32).to_ne_bytes());
        buffer.extend([0; 4]);
        self.content.raw(header);
        content(&mut self.content);

        let length = (self.content.0.len() - start) as u32;
        self.content.0[start..start + 4].copy_from_slice(&length.to_ne_bytes());
    }

    /// Returns the number of messages. Their sequence numbers run from 1 to this number.
    pub(crate) fn len(&self) -> usize {
        self.labels.len()
    }

    /// Returns the label of the message with this sequence number.
    pub(crate) fn label(&self, sequence: u32) -> String {
        let index = (sequence as usize).checked_sub(1);
        index.and_then(|index| self.labels.get(index)).cloned().unwrap_or_else(|| "execute a netlink batch".into())
    }

    /// Returns the encoded messages.
    pub(crate) fn as_bytes(&self) -> &[u8] {
        &self.content.0
    }
}

/// A received netlink message.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Received<'a> {
    /// The message type.
    pub(crate) kind: u16,
    pub(crate) flags: u16,
    /// The sequence number of the request that this message responds to.
    pub(crate) sequence: u32,
    /// The bytes after the netlink header.
    pub(crate) payload: &'a [u8],
}

/// Splits a datagram into netlink messages. Stops at the first malformed message.
pub(crate) fn messages(mut bytes: &[u8]) -> impl Iterator<Item = Received<'_>> {
    std::iter::from_fn(move || {
        let length = read_u32(bytes, 0)? as usize;
        let payload = bytes.get(HEADER_LEN..length)?;
        let received =
            Received { kind: read_u16(bytes, 4)?, flags: read_u16(bytes, 6)?, sequence: read_u32(bytes, 8)?, payload };
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some(received)
    })
}

/// Splits bytes into attributes, as pairs of type (without flag bits) and value. Stops at the first malformed
/// attribute.
pub(crate) fn attributes(mut bytes: &[u8]) -> impl Iterator<Item = (u16, &[u8])> {
    std::iter::from_fn(move || {
        let length = usize::from(read_u16(bytes, 0)?);
        let kind = read_u16(bytes, 2)? & 0x3fff;
        let value = bytes.get(4..length)?;
        bytes = bytes.get(length.next_multiple_of(4)..).unwrap_or_default();
        Some((kind, value))
    })
}

/// Returns the value of the first attribute with the given type.
pub(crate) fn attribute(bytes: &[u8], wanted: u16) -> Option<&[u8]> {
    attributes(bytes).find(|(kind, _)| *kind == wanted).map(|(_, value)| value)
}

pub(crate) fn read_u16(bytes: &[u8], at: usize) -> Option<u16> {
    Some(u16::from_ne_bytes(bytes.get(at..at + 2)?.try_into().ok()?))
}

/// Returns the bytes of an address in network byte order.
pub(crate) fn octets(address: IpAddr) -> Vec<u8> {
    match address {
        IpAddr::V4(address) => address.octets().to_vec(),
        IpAddr::V6(address) => address.octets().to_vec(),
    }
}

/// Decodes an IPv4 or IPv6 address in network byte order.
pub(super) fn read_ip(value: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(value).map(IpAddr::from);
    v4.or_else(|_| <[u8; 16]>::try_from(value).map(IpAddr::from)).ok()
}

pub(crate) fn read_u32(bytes: &[u8], at: usize) -> Option<u32> {
    Some(u32::from_ne_bytes(bytes.get(at..at + 4)?.try_into().ok()?))
}

/// Decodes a string attribute, without its terminating NUL.
pub(crate) fn read_text(value: &[u8]) -> String {
    let end = value.iter().position(|&b| b == 0).unwrap_or(value.len());
    String::from_utf8_lossy(value.get(..end).unwrap_or_default()).into_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn messages_and_attributes_round_trip() {
        let mut batch = Batch::default();
        batch.message("one", 16, NLM_F_ACK, &[9; 16], |a| {
            a.text(3, "eth0");
            a.nest(18, |a| a.number(1, 7));
        });
        batch.message("two", 17, 0, &[], |_| {});

        let read: Vec<_> = messages(batch.as_bytes()).collect();
        assert_eq!(read.iter().map(|m| (m.kind, m.flags, m.sequence)).collect::<Vec<_>>(), [(16, 5, 1), (17, 1, 2)]);
        let body = &read[0].payload[16..];
        assert_eq!(read_text(attribute(body, 3).unwrap()), "eth0");
        assert_eq!(attribute(attribute(body, 18).unwrap(), 1), Some(&7u32.to_ne_bytes()[..]));
        assert_eq!(batch.label(2), "two");
    }

    proptest! {
        #[test]
        fn parsing_arbitrary_netlink_bytes_does_not_panic(bytes: Vec<u8>) {
            for message in messages(&bytes) {
                let _ = attributes(message.payload).count();
            }
            let _ = attributes(&bytes).count();
        }
    }
}
