//! Limits untrusted protobuf messages before they are decoded.
//!
//! An empty service or container takes two bytes on the wire and kilobytes in memory, so a limit on bytes is not
//! enough.

use std::ops::Range;

use prost::encoding::{WireType, decode_key, decode_varint};
use tonic::Status;

/// The depth of the services in a request for a plan.
const OUTER_DEPTH: usize = 3;

/// The maximum size of one message.
#[derive(Clone, Copy)]
pub struct Limit {
    pub bytes: usize,
    /// The number of strings and messages at any depth.
    fields: usize,
    /// The number of those at the top level.
    top_fields: usize,
    /// The number of those down to [`OUTER_DEPTH`], each of which could be a service.
    outer_fields: usize,
}

impl Limit {
    /// For a request that a viewer may make.
    pub const READ: Self = Self::new(128 << 10, 10_000);
    /// For the other requests of a deployer.
    pub const CHANGE: Self = Self { outer_fields: 25_000, ..Self::new(16 << 20, 100_000) };
    /// For each message of a deployer's build. A chunk of a file is too short to have this many fields.
    pub const STREAMED: Self = Self::new(4 << 20, 150_000);
    /// For a response from this node or from the leader.
    pub const TRUSTED: Self = Self::new(api::client::MESSAGE_MAX, usize::MAX);

    const fn new(bytes: usize, fields: usize) -> Self {
        Self { bytes, fields, top_fields: fields, outer_fields: usize::MAX }
    }

    /// Returns the limit for another node's response to the RPC at `path`.
    pub fn of_node(path: &str) -> Self {
        let limit = Self::new(16 << 20, 600_000);
        // A container is ten times as large as any other element of a response.
        if path.ends_with("/ListContainers") { Self { top_fields: 20_000, ..limit } } else { limit }
    }

    /// Checks the number of fields in an encoded message.
    pub fn check_fields(self, message: &[u8]) -> Result<(), Status> {
        // A field takes at least two bytes, so the chunks of a stream need no scan.
        if message.len() / 2 > self.top_fields.min(self.outer_fields) && self.is_exceeded_by(message) {
            return Err(Status::out_of_range("the gRPC message has too many fields"));
        }
        Ok(())
    }

    /// Without the schema, every string is tried as a message, so the count is an upper bound. A field may extend past
    /// the end of its parent, because prost notices that only after it has decoded the field.
    fn is_exceeded_by(self, message: &[u8]) -> bool {
        let mut pending = Vec::new();
        let mut is_counted = vec![false; message.len()];
        pending.push((0..message.len(), 1));
        let mut outer_fields = 0;
        let mut fields = 0;
        let mut max = self.top_fields;
        let mut steps = 0;
        while let Some((Range { start: mut at, end }, depth)) = pending.pop() {
            while at < end
                && let Some((kind, value)) = field_at(message, at)
            {
                if kind == WireType::LengthDelimited && !std::mem::replace(&mut is_counted[at], true) {
                    fields += 1;
                    pending.push((value.clone(), depth + 1));
                }
                outer_fields += usize::from(kind == WireType::LengthDelimited && depth <= OUTER_DEPTH);
                (at, steps) = (value.end, steps + 1);
                // Ranges may overlap, so the work needs its own bound.
                if fields > max || outer_fields > self.outer_fields || steps > 4 * message.len() {
                    return true;
                }
            }
            max = self.fields;
        }
        false
    }
}

/// Returns the type of the field at an offset and the range of its value, or `None` if it is malformed.
fn field_at(message: &[u8], at: usize) -> Option<(WireType, Range<usize>)> {
    let mut rest = message.get(at..)?;
    let (_, kind) = decode_key(&mut rest).ok()?;
    let length = match kind {
        WireType::LengthDelimited => usize::try_from(decode_varint(&mut rest).ok()?).ok()?,
        WireType::Varint => rest.iter().take(10).position(|byte| *byte < 0x80)? + 1,
        WireType::SixtyFourBit => 8,
        WireType::ThirtyTwoBit => 4,
        WireType::StartGroup | WireType::EndGroup => 0,
    };
    let start = message.len() - rest.len();
    (length <= rest.len()).then(|| (kind, start..start + length))
}
