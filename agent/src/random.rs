//! Random bytes for IDs and names. The I/O layer generates them here and passes them to the pure logic.

use ring::rand::{SecureRandom, SystemRandom};

use crate::{Error, Result};

fn fill(bytes: &mut [u8]) -> Result<()> {
    SystemRandom::new()
        .fill(bytes)
        .map_err(|_| Error::io("read", "/dev/urandom")(std::io::Error::other("the kernel returned no random bytes")))
}

/// Returns 128 random bits for an object ID.
pub fn bits128() -> Result<u128> {
    let mut bytes = [0; 16];
    fill(&mut bytes)?;
    Ok(u128::from_ne_bytes(bytes))
}

/// Returns 256 random bits for a container ID.
pub fn bits256() -> Result<[u8; 32]> {
    let mut bytes = [0; 32];
    fill(&mut bytes)?;
    Ok(bytes)
}

/// Returns a random number for spreading retries, or zero if the kernel has none.
pub fn jitter() -> u16 {
    bits128().unwrap_or_default() as u16
}
