//! Keys that users store outside the cluster to unlock managers or decrypt a backup: `ORCAKEY-1-DIGITS`.

use std::fmt;
use std::str::FromStr;

use crate::{base36, from_base36};

/// The length of an unlock or backup key in bytes.
pub const UNLOCK_KEY_LEN: usize = 32;
/// Docker's message for a manager that is waiting for its unlock key.
pub const SWARM_LOCKED_MESSAGE: &str =
    "Swarm is encrypted and needs to be unlocked before it can be used. Please use \"orca swarm unlock\" to unlock it.";
/// The number of base36 digits in an encoded key. 50 digits hold 256 bits.
const DIGITS: usize = 50;
const PREFIX: &str = "ORCAKEY-1-";

/// A key that unlocks managers or decrypts a backup. `Debug` hides the key and `Display` reveals it.
#[derive(Clone, PartialEq, Eq)]
pub struct UnlockKey([u8; UNLOCK_KEY_LEN]);

/// The error returned for an invalid unlock or backup key.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
pub enum UnlockKeyError {
    /// The string does not have the format of a key.
    #[error("expected a key that starts with ORCAKEY-1-, as printed by `orca swarm unlock-key` and `swarm backup`")]
    Malformed,
    /// The string is a Docker Swarm unlock key.
    #[error("this is a Docker Swarm key; run `orca swarm unlock-key` on an unlocked manager to get the Orca key")]
    Docker,
    /// The key is truncated or has extra characters.
    #[error(
        "expected {expected} characters but found {found}; the key is truncated or corrupted, so copy it again in full"
    )]
    Length {
        /// The actual length in characters.
        found: usize,
        /// The expected length in characters.
        expected: usize,
    },
    /// The key contains invalid characters or overflows 256 bits.
    #[error("the key contains invalid characters; copy it again")]
    InvalidCharacters,
}

impl UnlockKey {
    /// Creates a key from `bytes`, which must be random.
    pub const fn new(bytes: [u8; UNLOCK_KEY_LEN]) -> Self {
        Self(bytes)
    }

    /// Returns the raw key. Use it only for encryption.
    pub const fn reveal(&self) -> &[u8; UNLOCK_KEY_LEN] {
        &self.0
    }
}

impl fmt::Debug for UnlockKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("UnlockKey")
    }
}

impl fmt::Display for UnlockKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{PREFIX}{}", base36(&self.0, DIGITS))
    }
}

impl Drop for UnlockKey {
    fn drop(&mut self) {
        // Best-effort zeroing, as for `SecretData`.
        self.0.fill(0);
        std::hint::black_box(&self.0);
    }
}

impl FromStr for UnlockKey {
    type Err = UnlockKeyError;

    fn from_str(text: &str) -> Result<Self, UnlockKeyError> {
        let text = text.trim();
        if text.starts_with("SWMKEY-") {
            return Err(UnlockKeyError::Docker);
        }

        let digits = text.strip_prefix(PREFIX).ok_or(UnlockKeyError::Malformed)?;
        let found = digits.chars().count();
        if found != DIGITS {
            let length = |digits| PREFIX.len() + digits;
            return Err(UnlockKeyError::Length { found: length(found), expected: length(DIGITS) });
        }

        let mut bytes = [0; UNLOCK_KEY_LEN];
        from_base36(digits, &mut bytes).ok_or(UnlockKeyError::InvalidCharacters)?;
        Ok(Self(bytes))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn keys_round_trip_and_invalid_keys_are_rejected() {
        for bytes in [[0; UNLOCK_KEY_LEN], [255; UNLOCK_KEY_LEN], [7; UNLOCK_KEY_LEN]] {
            let key = UnlockKey::new(bytes);
            assert_eq!(format!(" {key}\n").parse(), Ok(key.clone()));
            assert_eq!(format!("{key:?}"), "UnlockKey");
        }

        let text = UnlockKey::new([7; UNLOCK_KEY_LEN]).to_string();
        let parse = |text: &str| text.parse::<UnlockKey>().unwrap_err();
        assert_eq!(parse(""), UnlockKeyError::Malformed);
        assert_eq!(parse("SWMKEY-1-x"), UnlockKeyError::Docker);
        assert_eq!(parse(&text[..59]), UnlockKeyError::Length { found: 59, expected: 60 });
        assert_eq!(parse(&text.replace("-1-0", "-1-Z")), UnlockKeyError::InvalidCharacters);
        assert_eq!(parse(&format!("ORCAKEY-1-{}", "z".repeat(50))), UnlockKeyError::InvalidCharacters);
    }
}
