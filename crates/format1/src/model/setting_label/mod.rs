//! The service labels that hold Orca's own settings, for clients that know only Docker's format.
//!
//! Front ends copy the labels' settings into the spec, so the managers check them like any other setting.

use crate::model::{RouteSpec, ServiceSpec};

/// Holds a value of `--route`. Further routes have the keys `io.orca.route.NAME`.
pub const ROUTE: &str = "io.orca.route";
/// Holds a value of `--autoscale`.
pub const AUTOSCALE: &str = "io.orca.autoscale";

/// Returns what follows `label` and a dot in `key`.
fn suffix<'a>(key: &'a str, label: &str) -> Option<&'a str> {
    key.strip_prefix(label)?.strip_prefix('.')
}

/// Returns whether `key` is `label`, with or without a suffix.
fn belongs_to(key: &str, label: &str) -> bool {
    key == label || suffix(key, label).is_some()
}

/// Returns whether the label `key` holds a route.
pub fn is_route(key: &str) -> bool {
    belongs_to(key, ROUTE)
}

impl ServiceSpec {
    /// Removes the labels of the routes that the spec no longer has.
    pub fn drop_stale_route_labels(&mut self) {
        let is_stale = |value: &str| value.parse::<RouteSpec>().is_ok_and(|route| !self.routes.contains(&route));
        self.labels.retain(|key, value| !(is_route(key) && is_stale(value.as_str())));
    }
}
