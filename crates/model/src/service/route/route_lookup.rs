//! Finds the routes that get the requests for a `HOST[/PATH]`, as the proxy does. Tables are keyed by that name.

use std::collections::BTreeMap;

use super::RouteSpec;

/// Returns the names of the routes that could serve the requests of `name`, in the order that the proxy prefers.
pub fn matching_names(name: &str) -> Vec<String> {
    let host = name.split('/').next().unwrap_or(name);
    let wildcard = name.split_once('.').filter(|_| host.contains('.')).map(|(_, rest)| format!("*.{rest}"));
    let parent = |name: &String| name.rsplit_once('/').map(|(parent, _)| parent.to_owned());

    [Some(name.to_owned()), wildcard].into_iter().flat_map(|first| std::iter::successors(first, parent)).collect()
}

/// Returns the route of `table` that gets the requests of `name`.
pub fn find_route<'t, T>(table: &'t BTreeMap<String, T>, name: &str) -> Option<&'t T> {
    matching_names(name).iter().find_map(|it| table.get(it))
}

/// Returns the routes that are declared for exactly `host`.
pub fn routes_of_host<'t, T>(table: &'t BTreeMap<String, T>, host: &str) -> impl Iterator<Item = &'t T> + use<'t, T> {
    table.get(host).into_iter().chain(routes_below(table, host))
}

/// Returns the routes of the paths below `name`.
pub fn routes_below<'t, T>(table: &'t BTreeMap<String, T>, name: &str) -> impl Iterator<Item = &'t T> + use<'t, T> {
    let prefix = format!("{name}/");
    table.range(prefix.clone()..).take_while(move |(name, _)| name.starts_with(&prefix)).map(|(_, route)| route)
}

/// Returns whether `wider` lacks an access rule of `route`.
pub fn loses_protection(route: &RouteSpec, wider: &RouteSpec) -> bool {
    !route.allow.is_empty() && route.allow != wider.allow
        || route.basic_auth.is_some() && route.basic_auth != wider.basic_auth
        || route.options.forward_auth.is_some() && route.options.forward_auth != wider.options.forward_auth
}
