//! DNS names of standalone containers on other nodes. Pure.
//!
//! Other nodes choose these names without involving the managers. A name is therefore dropped if it would shadow the
//! name of a service or task.

use std::collections::{BTreeMap, BTreeSet};

use model::{Assignments, StandaloneEndpoint};

/// Returns the other nodes' standalone containers, without the names that would shadow a service or a task.
pub fn remote_containers(assigned: &Assignments) -> Vec<StandaloneEndpoint> {
    if assigned.peer_endpoints.is_empty() {
        return Vec::new();
    }
    let is_free = unreserved_names(assigned);
    let filtered = |it: &StandaloneEndpoint| StandaloneEndpoint {
        names: it.names.iter().filter(|name| is_free(name, None)).cloned().collect(),
        ..it.clone()
    };
    assigned.peer_endpoints.values().flatten().map(filtered).collect()
}

/// Returns a test for whether a name would shadow no service or task. Its second argument is the stack to which
/// the name is confined. The keys and aliases of confined services are reserved only within their stack.
pub fn unreserved_names(assigned: &Assignments) -> impl Fn(&str, Option<&str>) -> bool {
    let mut reserved = BTreeSet::new();
    let mut by_stack: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
    for service in assigned.endpoints.values().filter(|service| !service.networks.is_empty()) {
        let key = service.stack.as_ref().map(|member| &member.key);
        let aliases = service.networks.iter().flat_map(|on| &on.aliases);
        let tasks = service.backends.iter().map(|backend| &backend.name);
        reserved.extend([&service.name].into_iter().chain(tasks).map(|name| canonical(name)));

        let names = match service.confined_to() {
            Some(stack) => by_stack.entry(stack.to_owned()).or_default(),
            None => &mut reserved,
        };
        names.extend(aliases.chain(key).map(|name| canonical(name)));
    }

    // A container can be on several networks, so a name is reserved on all of them, also as `NAME.NETWORK`.
    let suffixes: Vec<String> = assigned.networks.values().map(|it| format!(".{}", canonical(&it.name))).collect();
    move |name: &str, stack: Option<&str>| {
        let own = stack.and_then(|stack| by_stack.get(stack));
        let is_listed = |name: &str| reserved.contains(name) || own.is_some_and(|own| own.contains(name));
        let is_reserved = |name: &str| is_listed(name) || net::resolve::service_of_replica(name).is_some_and(is_listed);

        let name = canonical(name);
        let mut bare = suffixes.iter().filter_map(|suffix| name.strip_suffix(suffix.as_str()));
        !name.starts_with("tasks.") && !is_reserved(&name) && !bare.any(is_reserved)
    }
}

/// Normalizes a DNS name the way the resolver does before comparing names (RFC 4343).
fn canonical(name: &str) -> String {
    name.trim_end_matches('.').to_ascii_lowercase()
}
