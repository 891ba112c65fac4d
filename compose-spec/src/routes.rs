//! Reads the parts of `x-orca-routes` that are needed before the routes are translated and validated.

use model::{ROUTES_ATTRIBUTE, RouteSpec};

use crate::node::Node;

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
    let references = routes
        .flat_map(|it| [it.get("basic_auth"), it.get_path(&["tls", "certificate"]), it.get_path(&["tls", "key"])]);
    references.flatten().filter_map(|node| Some((node.as_str()?, node)))
}
