//! Observes the first message of a gRPC body without delaying or changing the body.

use http_body_util::BodyExt;
use tonic::body::Body;

/// The size in bytes of the largest message that is observed.
const MESSAGE_MAX: usize = 4 << 20;

/// Calls `observe` with the first message when it has passed through the returned body. Drops `observe` instead if the
/// message is too large.
pub fn first_message(body: Body, observe: impl FnOnce(&[u8]) + Send + 'static) -> Body {
    let mut waiting = Some((Vec::new(), observe));
    Body::new(body.map_frame(move |frame| {
        if let Some(data) = frame.data_ref()
            && let Some((mut buffer, observe)) = waiting.take()
        {
            buffer.extend_from_slice(data);
            match complete_message(&buffer) {
                Some(message) => observe(message),
                None if buffer.len() <= MESSAGE_MAX => waiting = Some((buffer, observe)),
                None => {}
            }
        }
        frame
    }))
}

/// Removes gRPC's prefix: a compression flag and a big-endian length.
fn complete_message(bytes: &[u8]) -> Option<&[u8]> {
    let (length, rest) = bytes.get(1..)?.split_first_chunk()?;
    rest.get(..usize::try_from(u32::from_be_bytes(*length)).ok()?)
}
