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
