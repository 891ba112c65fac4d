//! Join tokens: `ORCATKN-1-DIGEST-SECRET`.
//!
//! The digest identifies the cluster's CA, so that a joining node can authenticate the cluster. The secret determines
//! the node's role. Both are fixed-length base36, so that a truncated token is detected.

use std::fmt;
use std::str::FromStr;

use crate::SecretData;

/// The length of the CA digest (SHA-256) in bytes.
pub const DIGEST_LEN: usize = 32;
/// The length of the token secret in bytes.
pub const SECRET_LEN: usize = 16;
/// The number of base36 digits in the encoded digest. 50 digits hold 256 bits, and the secret's 25 digits hold 128
/// bits.
const DIGEST_DIGITS: usize = 50;
const SECRET_DIGITS: usize = 25;
const PREFIX: &str = "ORCATKN";
const VERSION: &str = "1";

/// A token that allows a node to join a cluster. `Debug` hides the secret.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JoinToken {
    /// The SHA-256 digest of the cluster's CA certificate (DER).
    pub digest: [u8; DIGEST_LEN],
    /// The secret that the managers verify.
    pub secret: SecretData,
}

/// The error returned for an invalid join token.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// The string does not have the format of a join token.
    #[error("expected a token that starts with ORCATKN-1-; run `orca swarm join-token worker` on a manager to get one")]
    Malformed,
    /// The string is a Docker Swarm join token.
    #[error("this is a Docker Swarm token; run `orca swarm join-token worker` on a manager to get an Orca token")]
    Docker,
    /// The token was created by a newer release.
    #[error("this release does not support the token's version; upgrade this node first")]
    Version,
    /// The token is truncated or has extra characters.
    #[error(
        "expected {expected} characters but found {found}; the token is truncated or corrupted, so copy it again in full"
    )]
    Length {
        /// The actual length in characters.
        found: usize,
        /// The expected length in characters.
        expected: usize,
    },
    /// The token contains invalid characters.
    #[error("the token contains invalid characters; copy it again")]
    InvalidCharacters,
}

/// Encodes a big-endian number as `length` base36 digits.
pub(crate) fn base36(bytes: &[u8], length: usize) -> String {
    let mut digits = vec![0u8; length];
    for byte in bytes {
        let mut carry = u32::from(*byte);
        for digit in digits.iter_mut().rev() {
            carry += u32::from(*digit) * 256;
            *digit = (carry % 36) as u8;
            carry /= 36;
        }
    }
    digits.into_iter().map(|digit| char::from(b"0123456789abcdefghijklmnopqrstuvwxyz"[usize::from(digit)])).collect()
}

/// Decodes base36 digits into the big-endian number `bytes`. Returns `None` on an invalid character or overflow.
pub(crate) fn from_base36(text: &str, bytes: &mut [u8]) -> Option<()> {
    for character in text.bytes() {
        let mut carry = match character {
            b'0'..=b'9' => u32::from(character - b'0'),
            b'a'..=b'z' => u32::from(character - b'a') + 10,
            _ => return None,
        };

        for byte in bytes.iter_mut().rev() {
            carry += u32::from(*byte) * 36;
            *byte = (carry % 256) as u8;
            carry /= 256;
        }

        if carry > 0 {
            return None;
        }
    }
    Some(())
}

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let digest = base36(&self.digest, DIGEST_DIGITS);
        write!(f, "{PREFIX}-{VERSION}-{digest}-{}", base36(self.secret.reveal(), SECRET_DIGITS))
    }
}

impl FromStr for JoinToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        let text = text.trim();
        if text.starts_with("SWMTKN-") {
            return Err(TokenError::Docker);
        }

        let rest = text.strip_prefix(PREFIX).and_then(|rest| rest.strip_prefix('-')).ok_or(TokenError::Malformed)?;
        let (version, rest) = rest.split_once('-').ok_or(TokenError::Malformed)?;
        if version != VERSION {
            return Err(TokenError::Version);
        }

        let expected = PREFIX.len() + VERSION.len() + DIGEST_DIGITS + SECRET_DIGITS + 3;
        let (digest, secret) = rest.split_once('-').unwrap_or((rest, ""));
        if (digest.len(), secret.len()) != (DIGEST_DIGITS, SECRET_DIGITS) {
            return Err(TokenError::Length { found: text.chars().count(), expected });
        }

        let mut digest_bytes = [0; DIGEST_LEN];
        let mut secret_bytes = [0; SECRET_LEN];
        from_base36(digest, &mut digest_bytes).ok_or(TokenError::InvalidCharacters)?;
        from_base36(secret, &mut secret_bytes).ok_or(TokenError::InvalidCharacters)?;
        Ok(Self { digest: digest_bytes, secret: SecretData::new(secret_bytes.to_vec()) })
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    proptest! {
        #[test]
        fn tokens_round_trip_through_strings(digest: [u8; DIGEST_LEN], secret: [u8; SECRET_LEN]) {
            let token = JoinToken { digest, secret: SecretData::new(secret.to_vec()) };
            prop_assert_eq!(token.to_string().parse::<JoinToken>(), Ok(token));
        }

        #[test]
        fn parsing_arbitrary_text_never_panics(text: String) {
            let _ = text.parse::<JoinToken>();
            let _ = format!("ORCATKN-1-{text}").parse::<JoinToken>();
        }

        #[test]
        fn truncated_token_is_detected(digest: [u8; DIGEST_LEN], length in 10usize..86) {
            let token = JoinToken { digest, secret: SecretData::new(vec![7; SECRET_LEN]) }.to_string();
            let cut = token[..length].parse::<JoinToken>();
            prop_assert!(matches!(cut, Err(TokenError::Length { .. } | TokenError::Malformed)), "{:?}", cut);
        }
    }

    #[test]
    fn parse_errors_identify_the_problem() {
        let text = format!("ORCATKN-1-{}-{}", "0".repeat(50), "1".repeat(25));
        assert!(text.parse::<JoinToken>().is_ok());
        let error = |text: &str| text.parse::<JoinToken>().unwrap_err();
        assert_eq!(error(""), TokenError::Malformed);
        assert_eq!(error("SWMTKN-1-a-b"), TokenError::Docker);
        assert_eq!(error("ORCATKN-2-a-b"), TokenError::Version);
        assert_eq!(error(&text.replace("11", "1!")), TokenError::InvalidCharacters);
        assert_eq!(error(&text.replace('0', "z")), TokenError::InvalidCharacters, "the digest overflows");
        assert!(error(&text[..60]).to_string().contains("truncated"));
    }
}
