//! Limits untrusted protobuf messages before they are decoded. Pure.
//!
//! An empty service or container takes two bytes on the wire and kilobytes in memory, so a limit on bytes is not
//! enough.

use prost::encoding::{DecodeContext, WireType, decode_key, decode_varint, skip_field};
use tonic::Status;

/// More levels of nesting than any message of the API has.
const DEPTH_MAX: usize = 16;

/// The maximum size of one message.
#[derive(Clone, Copy)]
pub struct Limit {
    pub bytes: usize,
    /// The number of strings and messages at any depth.
    fields: usize,
    /// The number of those at the top level.
    top_fields: usize,
}

impl Limit {
    /// For a request that a viewer may make.
    pub const READ: Self = Self::new(128 << 10, 10_000);
    /// For the other requests of a deployer.
    pub const CHANGE: Self = Self::new(16 << 20, 100_000);
    /// For a response from this node or from the leader.
    pub const TRUSTED: Self = Self::new(api::client::MESSAGE_MAX, usize::MAX);

    const fn new(bytes: usize, fields: usize) -> Self {
        Self { bytes, fields, top_fields: fields }
    }

    /// Returns the limit for another node's response to the RPC at `path`.
    pub fn of_node(path: &str) -> Self {
        let limit = Self::new(16 << 20, 600_000);
        // A container is ten times as large as any other element of a response.
        if path.ends_with("/ListContainers") { Self { top_fields: 20_000, ..limit } } else { limit }
    }

    /// Checks the number of fields in an encoded message.
    pub fn check_fields(self, message: &[u8]) -> Result<(), Status> {
        for (depth, max) in [(1, self.top_fields), (DEPTH_MAX, self.fields)] {
            // A field takes at least two bytes, so the chunks of a stream need no scan.
            if message.len() / 2 > max && exceeds(message, depth, max) {
                return Err(Status::out_of_range(format!("the gRPC message has more than {max} fields")));
            }
        }
        Ok(())
    }
}

/// Returns whether `message` has more than `max` length-delimited fields in its first `depth` levels.
fn exceeds(mut message: &[u8], depth: usize, mut max: usize) -> bool {
    // Strings that look like messages may overlap, so the work needs its own bound.
    let mut bytes_left = message.len().saturating_mul(DEPTH_MAX);
    scan(&mut message, 0, depth, &mut max, &mut bytes_left).is_none()
}

/// Reads fields until at most `end` bytes remain or the data is malformed. Returns `None` if a budget runs out.
///
/// Without the schema, every string is tried as a message, so the count is an upper bound. A field may extend past the
/// end of its parent, because prost notices that only after it has decoded the field.
fn scan(bytes: &mut &[u8], end: usize, depth: usize, fields_left: &mut usize, bytes_left: &mut usize) -> Option<()> {
    while depth > 0 && bytes.len() > end {
        let Ok((number, kind)) = decode_key(bytes) else { break };
        let mut content = *bytes;
        let is_valid = skip_field(kind, number, bytes, DecodeContext::default()).is_ok();
        if is_valid && kind == WireType::LengthDelimited && decode_varint(&mut content).is_ok() {
            *fields_left = fields_left.checked_sub(1)?;
            scan(&mut content, bytes.len(), depth - 1, fields_left, bytes_left)?;
        } else {
            *bytes_left = bytes_left.checked_sub(content.len() - bytes.len())?;
        }
        if !is_valid {
            break;
        }
    }
    Some(())
}
