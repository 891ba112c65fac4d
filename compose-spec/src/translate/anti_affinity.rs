//! Translates `deploy.placement.x-orca-anti-affinity`.

use model::AntiAffinity;

use super::diagnostics::Diagnostics;
use super::fields::Fields;

const KEY: &str = "x-orca-anti-affinity";

/// Reads the rules in the `placement` section.
pub fn read(placement: &Fields, diagnostics: &mut Diagnostics) -> Vec<AntiAffinity> {
    if placement.take(KEY).is_some_and(|node| node.as_list().is_none()) {
        placement.invalid(KEY, "expected a list of services", diagnostics);
    }

    let mut rules = Vec::new();
    for (index, node) in placement.list(KEY).iter().enumerate() {
        if node.as_map().is_some() {
            rules.push(long_form(Fields::new(node, format!("{}[{index}]", placement.path(KEY))), diagnostics));
            continue;
        }

        match node.scalar_text().unwrap_or_default().parse::<AntiAffinity>() {
            Ok(rule) => rules.push(rule),
            Err(error) => placement.invalid(KEY, error.to_string(), diagnostics),
        }
    }
    rules
}

fn long_form(fields: Fields, diagnostics: &mut Diagnostics) -> AntiAffinity {
    if fields.take("service").is_none() {
        fields.invalid("service", "the service to stay away from is required", diagnostics);
    }

    let mut rule = AntiAffinity::default();
    fields.read_each(&AntiAffinity::KEYS, |key, value| rule.set(key, value), diagnostics);
    fields.finish(diagnostics);
    rule
}
