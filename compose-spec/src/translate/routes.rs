//! Translates `x-orca-routes`, which applies in stacks and under `up`.

use model::{ROUTES_ATTRIBUTE, RouteError, RouteSpec, ServiceSpec, Stack};

use super::diagnostics::Diagnostics;
use super::fields::{Fields, single_value};
use crate::error::Error;
use crate::node::Node;
use crate::project::Project;
use crate::suggest;

/// Sets the routes of `spec`, whose mode and networks must already be translated.
pub fn apply(project: &Project, fields: &Fields, stack: &Stack, spec: &mut ServiceSpec, diagnostics: &mut Diagnostics) {
    let Some(node) = fields.take(ROUTES_ATTRIBUTE) else { return };
    let Some(items) = node.as_list() else {
        let reason = format!("expected a list{}", suggest::type_hint("a list", node));
        return fields.invalid(ROUTES_ATTRIBUTE, reason, diagnostics);
    };
    let path = |index: usize| format!("{}[{index}]", fields.path(ROUTES_ATTRIBUTE));

    for (index, item) in items.iter().enumerate() {
        match route(project, item, &path(index)) {
            Ok(route) => spec.routes.push(route),
            Err(error) => diagnostics.push(error),
        }
    }

    let reachable =
        spec.check_routes_reachable(|on| stack.networks.iter().any(|it| it.name == on.network && it.bypasses_host()));
    if spec.routes.len() == items.len()
        && let Err((index, error)) = spec.validate_routes().and(reachable)
    {
        diagnostics.push(locate(&items[index], &path(index), error));
    }
}

fn route(project: &Project, item: &Node, path: &str) -> Result<RouteSpec, Error> {
    let mut route = RouteSpec::default();
    match item.as_map() {
        Some(_) => set_keys(project, &mut route, item, &RouteSpec::KEYS, path)?,
        None => {
            route = RouteSpec::parse_short(item.as_str().unwrap_or_default()).map_err(|it| locate(item, path, it))?
        }
    }
    route.validate().map_err(|error| locate(item, path, error))?;
    Ok(route)
}

/// Applies the entries of a mapping. An empty value is an error, because an ignored `allow` or `basic_auth` would leave
/// the route open to everyone.
fn set_keys(
    project: &Project,
    route: &mut RouteSpec,
    mapping: &Node,
    keys: &[&'static str],
    path: &str,
) -> Result<(), Error> {
    for (name, node) in mapping.as_map().into_iter().flatten().filter(|(name, _)| !name.starts_with("x-")) {
        let path = format!("{path}.{name}");
        let Some(&key) = keys.iter().find(|key| **key == name.as_str()) else {
            let hint = match suggest::closest(name, keys.iter().copied()) {
                None => format!(": the keys are {}", keys.join(", ")),
                likely => suggest::did_you_mean(likely),
            };
            return Err(Error::invalid(node.key_span, path, format!("unknown key{hint}")));
        };

        match (key, node.as_list(), node.as_map()) {
            ("tls", _, Some(map)) if !map.is_empty() => set_keys(project, route, node, &["certificate", "key"], &path)?,
            ("allow", Some([]), _) => return Err(Error::invalid(node.span, path, "expected at least one range")),
            ("response_headers", _, Some(_)) => set_headers(route, node, &path)?,
            (_, Some(values), _) if RouteSpec::LIST_KEYS.contains(&key) => {
                values.iter().try_for_each(|it| set_value(project, route, key, it, &path))?
            }
            _ => set_value(project, route, key, node, &path)?,
        }
    }
    Ok(())
}

fn set_headers(route: &mut RouteSpec, mapping: &Node, path: &str) -> Result<(), Error> {
    for (name, node) in mapping.as_map().into_iter().flatten() {
        let line = format!("{name}: {}", single_value(node, path)?);
        route.set("response_headers", &line).map_err(|error| Error::invalid(node.span, path, error.reason))?;
    }
    Ok(())
}

fn set_value(
    project: &Project,
    route: &mut RouteSpec,
    key: &'static str,
    node: &Node,
    path: &str,
) -> Result<(), Error> {
    let text = single_value(node, path)?;
    let secret = project.secrets.get(&text).filter(|_| RouteSpec::SECRET_KEYS.contains(&key));
    let value = secret.and_then(|secret| secret.get("name")?.as_str()).unwrap_or(&text);
    route.set(key, value).map_err(|error| Error::invalid(node.span, path, error.reason))
}

/// Places `error` at the key that it concerns, or at the route if that key is not written.
fn locate(item: &Node, path: &str, error: RouteError) -> Error {
    match item.get(error.key) {
        Some(node) => Error::invalid(node.span, format!("{path}.{}", error.key), error.reason),
        None => Error::invalid(item.span, path, error.reason),
    }
}
