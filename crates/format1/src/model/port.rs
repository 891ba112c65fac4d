//! Docker's syntax for ports, as used by flags, API requests, Compose files and Dockerfiles.

use crate::model::network::PortRange;

/// Parses `PORT[-LAST]`. Accepts port 0.
pub fn parse_range(text: &str) -> Option<PortRange> {
    let (first, last) = text.split_once('-').unwrap_or((text, text));
    let range = PortRange { first: first.parse().ok()?, last: last.parse().ok()? };
    (range.first <= range.last).then_some(range)
}
