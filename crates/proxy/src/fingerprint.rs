//! Cache keys that identify secrets without retaining them.

use ring::digest::{Context, SHA256};

pub type Fingerprint = [u8; 32];

/// Returns the SHA-256 digest of a sequence of byte strings.
pub fn fingerprint(parts: &[&[u8]]) -> Fingerprint {
    let mut context = Context::new(&SHA256);
    for part in parts {
        context.update(&(part.len() as u64).to_be_bytes());
        context.update(part);
    }
    let mut digest = [0; 32];
    digest.copy_from_slice(context.finish().as_ref());
    digest
}

/// Returns the start of the [`fingerprint`], for keys that requests compare.
pub fn short_fingerprint(parts: &[&[u8]]) -> u64 {
    fingerprint(parts)[..8].iter().fold(0, |bits, byte| (bits << 8) | u64::from(*byte))
}
