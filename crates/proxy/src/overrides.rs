//! The routes that only a relaying node has: those of its projects.
//!
//! That node cannot see requests, so it sends the list before the ClientHello. The list applies to one connection, so a
//! node can deny only requests that it could also drop.

use std::collections::BTreeSet;

use model::proxy::RelayConfig;
use model::{RouteSpec, host_covers};

use crate::path::{LenientPath, Prefix};
use crate::rejection::Rejection;

/// Returns the list of a node, with one `HOST[/PATH]` on each line.
pub fn encode(relay: &RelayConfig) -> String {
    relay.project_routes.iter().flat_map(|name| [name, "\n"]).collect()
}

/// Returns the hosts of the entries that `list` has and `earlier` lacks.
pub fn added_hosts<'a>(earlier: &'a str, list: &'a str) -> impl Iterator<Item = &'a str> {
    let known = BTreeSet::from_iter(earlier.lines());
    let added = list.lines().filter(move |line| !known.contains(line));
    added.filter_map(|line| line.split('/').next())
}

/// Rejects a request that an entry of the `list` takes from `route`, or would take for a lenient server. A client
/// that connects again with the project's name reaches the project.
pub fn check(list: &str, host: &str, path: &str, route: &RouteSpec) -> Result<(), Rejection> {
    let depth = Prefix::new(&route.path).depth();

    for name in list.lines() {
        let (own_host, own_path) = name.split_at(name.find('/').unwrap_or(name.len()));
        if !host_covers(own_host, host) {
            continue;
        }

        // The relaying node has a route for this host, so the default host must serve none of its paths.
        if !host_covers(&route.host, host) {
            return Err(Rejection::Misdirected);
        }

        // As in the table, an exact host comes first, and then a longer path before a shorter one.
        let prefix = Prefix::new(own_path);
        let is_first = if own_host == route.host { prefix.depth() >= depth } else { route.host != host };
        let may_match = |path: LenientPath| path.has_dot_segment() || path.matches(&prefix, true);
        if is_first && (prefix.strip(path).is_some() || LenientPath::readings(path).any(may_match)) {
            return Err(Rejection::Misdirected);
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_host_serves_no_path_of_the_host_of_a_project() {
        let passes = |host, route| check("a.test/admin\n", host, "/", &RouteSpec::named(route)).is_ok();

        assert!(!passes("a.test", "default.example"));
        assert!(passes("b.test", "default.example"));
        assert!(passes("a.test", "*.test"));
    }
}
