//! Random bytes from the kernel.

use ring::rand::{SecureRandom, SystemRandom};

use crate::error::Error;

pub(crate) fn random_bytes<const N: usize>() -> Result<[u8; N], Error> {
    let mut bytes = [0; N];
    SystemRandom::new().fill(&mut bytes).map_err(|_| Error::failed("the kernel provides no random numbers"))?;
    Ok(bytes)
}
