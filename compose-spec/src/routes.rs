//! Reads the parts of `x-orca-routes` that are needed before the routes are translated and validated.

use std::collections::BTreeSet;

use model::{ROUTES_ATTRIBUTE, RouteSpec, setting_label};

use crate::node::{Map, Node};

/// Returns `HOST[/PATH]` for a route in the short or long form.
pub fn name(route: &Node) -> Option<String> {
    let name = match route.as_str() {
        Some(text) => text.rsplit_once(':')?.0.to_owned(),
        None => [route.get("host")?.as_str()?, route.get("path").and_then(Node::as_str).unwrap_or_default()].concat(),
    };
    Some(RouteSpec::named(&name).name())
}

/// Returns the keys of the top-level secrets that the routes of a service refer to.
pub fn secrets(service: &Node) -> impl Iterator<Item = (&str, &Node)> {
    let routes = service.items(ROUTES_ATTRIBUTE).iter();
    let references =
        routes.flat_map(|it| RouteSpec::SECRET_KEYS.map(|key| it.get(key).or_else(|| it.get("tls")?.get(key))));
    references.flatten().filter_map(|node| Some((node.as_str()?, node)))
}

/// Returns the keys of the top-level `secrets` that the route labels of `services` refer to. A label has the full name.
pub fn labelled_secrets<'a>(services: impl Iterator<Item = &'a Node>, secrets: &Map) -> Vec<String> {
    let labels = services.filter_map(|service| service.get("deploy")).flat_map(|deploy| deploy.entries("labels"));
    let values = labels.filter(|(key, _)| setting_label::is_route(key)).filter_map(|(_, node)| node.as_str());
    let routes: Vec<RouteSpec> = values.filter_map(|value| value.parse().ok()).collect();
    let names: BTreeSet<&str> = routes.iter().flat_map(RouteSpec::secrets).map(String::as_str).collect();

    let is_used = |secret: &Node| secret.get("name").and_then(Node::as_str).is_some_and(|name| names.contains(name));
    secrets.iter().filter(|(_, secret)| is_used(secret)).map(|(key, _)| key.clone()).collect()
}
