//! An HTTP health probe.

use std::io::{Error, Result};

use super::http;

/// Succeeds if the URL responds with a 2xx or 3xx status.
pub fn probe(url: &str) -> Result<()> {
    match http::get(url)? {
        (200..400, body) => {
            print!("{body}");
            Ok(())
        }
        (status, body) => Err(Error::other(format!("{url} returned status {status}: {body}"))),
    }
}
