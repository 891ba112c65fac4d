//! Label selectors.

use std::collections::BTreeMap;

use crate::object::Field;

pub type Labels<'a> = BTreeMap<&'a str, &'a str>;

/// Returns whether `labels` meet every requirement of a `LabelSelector`. An absent selector has no requirements.
pub fn matches(selector: &Field, labels: &Labels) -> bool {
    let is_met = |expression: &Field| {
        let value = labels.get(expression.get("key").required());
        let is_listed = value.is_some_and(|value| expression.get("values").texts().contains(value));
        match expression.get("operator").choice(&["In", "NotIn", "Exists", "DoesNotExist"]) {
            "In" => is_listed,
            "NotIn" => !is_listed,
            "Exists" => value.is_some(),
            _ => value.is_none(),
        }
    };

    selector.accept();
    selector.get("matchLabels").strings().iter().all(|(key, value)| labels.get(key) == Some(value))
        && selector.get("matchExpressions").items().iter().all(is_met)
}

/// Returns whether a selector matches a namespace by its name.
pub fn matches_namespace(selector: &Field, namespace: &str) -> bool {
    matches(selector, &[("kubernetes.io/metadata.name", namespace)].into())
}
