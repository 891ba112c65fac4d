//! The paths that a relaying node has closed, but cannot see (ADR 111).
//!
//! They apply to one connection, so a node can deny only requests that it could also drop.

use std::collections::BTreeSet;

use model::{RouteSpec, host_covers};

use crate::path::{LenientPath, Prefix};

/// Returns the text for a PROXY protocol header, with one `HOST[/PATH]` on each line.
pub fn encode(names: &BTreeSet<String>) -> String {
    names.iter().flat_map(|name| [name, "\n"]).collect()
}

/// Returns whether one of the [encoded](encode) `names` takes a request from `route`, or would for a lenient server.
pub fn deny(names: &str, host: &str, path: &str, route: &RouteSpec) -> bool {
    let depth = Prefix::new(&route.path).depth();
    let names = names.lines().map(|name| name.split_at(name.find('/').unwrap_or(name.len())));

    names.filter(|(name, _)| host_covers(name, host)).any(|(name, closed)| {
        let closed = Prefix::new(closed);
        // As in the table, an exact host comes before a wildcard, and then a longer path before a shorter one.
        let is_first = if name == route.host { closed.depth() > depth } else { name == host };
        let may_match = |path: LenientPath| path.has_dot_segment() || path.matches(&closed, true);
        is_first && (closed.strip(path).is_some() || LenientPath::readings(path).any(may_match))
    })
}
