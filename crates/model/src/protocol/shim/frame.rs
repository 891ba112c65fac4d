//! Framing for the shim socket. A frame is a 4-byte big-endian length of the remainder, one [`Kind`] byte, and the
//! payload.
//!
//! Encoding and decoding are pure and bounded. The caller performs the socket I/O.

use thiserror::Error;

/// The maximum size of a frame in bytes, excluding the length field.
pub const MAX_FRAME: usize = 1 << 20;
/// The maximum size of a frame's payload in bytes.
pub const MAX_PAYLOAD: usize = MAX_FRAME - 1;
/// The size of the frame header in bytes.
pub const HEADER_LEN: usize = 5;

/// The socket buffer size in bytes to request for each direction of a shim's socket. The kernel caps it at the limit
/// for unprivileged processes (socket(7)). The default buffer is smaller than one input frame, so a writer would block
/// mid-frame.
pub const SOCKET_BUFFER: usize = 1 << 20;

/// The type of a frame's payload.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[repr(u8)]
pub enum Kind {
    /// A JSON-encoded [`Request`](super::Request) or [`Reply`](super::Reply).
    Control = 0,
    /// Data for a process's standard input.
    Stdin = 1,
    /// Data from a process's standard output or terminal.
    Stdout = 2,
    /// Data from a process's standard error.
    Stderr = 3,
}

/// A decoded frame that borrows its payload from the input buffer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Frame<'a> {
    pub kind: Kind,
    pub payload: &'a [u8],
}

/// The error returned for an invalid frame.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Error)]
pub enum FrameError {
    /// The length field exceeds [`MAX_FRAME`].
    #[error("a frame of {0} bytes exceeds the limit of {MAX_FRAME}")]
    TooLong(usize),
    /// The length field is 0, so the frame has no kind byte.
    #[error("invalid frame: a frame has no kind byte")]
    Empty,
    /// The kind byte is not a known [`Kind`].
    #[error("unknown frame kind {0}; the peer uses a newer protocol version")]
    UnknownKind(u8),
}

/// Returns the header for a payload of `payload` bytes, for callers that send both with one vectored write.
///
/// # Errors
/// Returns [`FrameError::TooLong`] if the payload exceeds [`MAX_PAYLOAD`].
pub fn header(kind: Kind, payload: usize) -> Result<[u8; HEADER_LEN], FrameError> {
    let length = payload.saturating_add(1);
    let prefix = u32::try_from(length).ok().filter(|_| length <= MAX_FRAME).ok_or(FrameError::TooLong(length))?;
    let [a, b, c, d] = prefix.to_be_bytes();
    Ok([a, b, c, d, kind as u8])
}

/// Appends one frame to `out`.
///
/// # Errors
/// Returns [`FrameError::TooLong`] and leaves `out` unchanged if the payload exceeds [`MAX_PAYLOAD`].
pub fn encode(kind: Kind, payload: &[u8], out: &mut Vec<u8>) -> Result<(), FrameError> {
    let header = header(kind, payload.len())?;
    out.reserve(HEADER_LEN + payload.len());
    out.extend_from_slice(&header);
    out.extend_from_slice(payload);
    Ok(())
}

/// Decodes the first frame in `bytes`. Returns the frame and the number of bytes consumed, or `None` if more bytes are
/// needed.
///
/// # Errors
/// Returns an error if the bytes cannot start a valid frame. The connection is unusable after that.
pub fn decode(bytes: &[u8]) -> Result<Option<(Frame<'_>, usize)>, FrameError> {
    let Some((prefix, rest)) = bytes.split_first_chunk::<4>() else { return Ok(None) };
    let length = u32::from_be_bytes(*prefix) as usize;
    if length > MAX_FRAME {
        return Err(FrameError::TooLong(length));
    }
    if length == 0 {
        return Err(FrameError::Empty);
    }

    let Some((&kind, payload)) = rest.split_first() else { return Ok(None) };
    let kind = match kind {
        0 => Kind::Control,
        1 => Kind::Stdin,
        2 => Kind::Stdout,
        3 => Kind::Stderr,
        other => return Err(FrameError::UnknownKind(other)),
    };
    Ok(payload.get(..length - 1).map(|payload| (Frame { kind, payload }, 4 + length)))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn frames_round_trip(payload in proptest::collection::vec(any::<u8>(), 0..4096), more in any::<u8>()) {
            let mut bytes = Vec::new();
            encode(Kind::Stderr, &payload, &mut bytes).unwrap();
            let whole = bytes.len();
            for cut in 0..whole.min(64) {
                prop_assert_eq!(decode(&bytes[..cut]), Ok(None));
            }
            bytes.push(more);
            let (frame, taken) = decode(&bytes).unwrap().unwrap();
            prop_assert_eq!(frame, Frame { kind: Kind::Stderr, payload: &payload });
            prop_assert_eq!(taken, whole);
        }

        #[test]
        fn arbitrary_bytes_are_decoded_or_rejected(bytes in proptest::collection::vec(any::<u8>(), 0..64)) {
            if let Ok(Some((frame, taken))) = decode(&bytes) {
                prop_assert!(taken <= bytes.len());
                prop_assert_eq!(frame.payload.len() + HEADER_LEN, taken);
            }
        }
    }

    #[test]
    fn oversized_empty_and_unknown_frames_are_rejected() {
        let mut out = Vec::new();
        assert_eq!(encode(Kind::Stdout, &vec![0; MAX_PAYLOAD + 1], &mut out), Err(FrameError::TooLong(MAX_FRAME + 1)));
        assert!(out.is_empty());
        assert_eq!(decode(&[0xff, 0xff, 0xff, 0xff]), Err(FrameError::TooLong(0xffff_ffff)));
        assert_eq!(decode(&[0, 0, 0, 0, 9]), Err(FrameError::Empty));
        assert_eq!(decode(&[0, 0, 0, 1, 9]), Err(FrameError::UnknownKind(9)));
    }
}
