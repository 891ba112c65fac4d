//! SHA-256 content digests, as defined in the "descriptor" chapter of the OCI image specification.

use std::str::FromStr;

/// The error returned when text is not a valid sha256 digest.
#[derive(Debug, thiserror::Error)]
#[error("invalid digest {text:?}: {reason}")]
pub struct ParseDigestError {
    text: String,
    reason: &'static str,
}

/// A sha256 digest, written `sha256:<64 lower-case hex digits>`.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Digest([u8; 32]);

impl Digest {
    /// Parses the 64 hex digits that follow `sha256:`.
    ///
    /// # Errors
    /// Fails unless `hex` is 64 lower-case hex digits.
    pub fn from_hex(hex: &str) -> Result<Digest, ParseDigestError> {
        let invalid = |reason| ParseDigestError { text: hex.to_owned(), reason };
        if hex.len() != 64 {
            return Err(invalid("expected 64 hex digits"));
        }
        let mut bytes = [0; 32];
        if hex.bytes().any(|digit| digit.is_ascii_uppercase()) || hex::decode_to_slice(hex, &mut bytes).is_err() {
            return Err(invalid("only the characters 0-9 and a-f are allowed"));
        }
        Ok(Digest(bytes))
    }
}

impl FromStr for Digest {
    type Err = ParseDigestError;

    fn from_str(text: &str) -> Result<Digest, ParseDigestError> {
        match text.split_once(':') {
            Some(("sha256", hex)) => Digest::from_hex(hex).map_err(|_| ParseDigestError {
                text: text.to_owned(),
                reason: "expected 64 lower-case hex digits after sha256:",
            }),
            _ => Err(ParseDigestError { text: text.to_owned(), reason: "only sha256 digests are supported" }),
        }
    }
}
