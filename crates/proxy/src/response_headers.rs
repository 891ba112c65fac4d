//! Sets and removes the header fields of a route's responses.

use http::{HeaderMap, HeaderName, HeaderValue};
use model::RouteOptions;

/// The parsed form of `response_headers` and `remove_response_headers`.
#[derive(Clone)]
pub struct HeaderRules {
    remove: Vec<HeaderName>,
    set: Vec<(HeaderName, HeaderValue)>,
}

impl HeaderRules {
    /// Parses the rules, which the managers have validated.
    pub fn new(options: &RouteOptions) -> Self {
        let set = options.response_headers.iter();
        Self {
            remove: options.remove_response_headers.iter().filter_map(|name| name.parse().ok()).collect(),
            set: set.filter_map(|(name, value)| Some((name.parse().ok()?, value.parse().ok()?))).collect(),
        }
    }

    /// Changes the fields of one response.
    pub fn apply(&self, fields: &mut HeaderMap) {
        for name in &self.remove {
            fields.remove(name);
        }
        for (name, value) in &self.set {
            fields.insert(name, value.clone());
        }
    }
}
