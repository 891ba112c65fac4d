//! Translates the top-level `x-orca-preview`, which applies only in stacks.

use model::Stack;
use model::preview::{PreviewSettings, scrub_key};

use super::diagnostics::Diagnostics;
use super::fields::Fields;
use crate::Project;
use crate::error::Error;

const KEY: &str = "x-orca-preview";

/// Reads the settings for the previews of `stack`. Returns `None` if there are none.
pub fn read(project: &Project, stack: &Stack, diagnostics: &mut Diagnostics) -> Option<PreviewSettings> {
    // A preview has the settings of its parent.
    let node = project.extensions.get(KEY).filter(|_| model::preview::parent_of(&stack.name).is_none())?;
    if node.as_map().is_none() {
        diagnostics.push(Error::invalid(
            node.key_span,
            KEY,
            "expected a mapping, such as {domain: preview.example.com}",
        ));
        return None;
    }

    let fields = Fields::new(node, KEY);
    let earlier_errors = diagnostics.rejected.len();
    let mut settings = PreviewSettings::default();
    fields.read_each(&PreviewSettings::KEYS, |key, value| settings.set(key, value), diagnostics);

    if let Some(scrub) = fields.mapping("scrub", "{db: SCRIPT}", diagnostics) {
        for (key, script) in node.entries("scrub") {
            let service = stack.services.iter().find(|spec| spec.key() == key);
            let problem = match (service, script.as_str()) {
                (None, _) => "the stack has no such service".to_owned(),
                (Some(_), None) => "expected a shell script".to_owned(),
                _ if project.service(&scrub_key(key)).is_some() => format!("rename the service {}", scrub_key(key)),
                (Some(spec), _) if spec.container.mounts.iter().all(|it| it.writable_volume().is_none()) => {
                    "the service writes to no named volume".to_owned()
                }
                (Some(_), Some(script)) => {
                    settings.scrub.insert(key.to_string(), script.to_owned());
                    continue;
                }
            };
            scrub.invalid(key, problem, diagnostics);
        }
    }

    fields.reject_unknown(&[&PreviewSettings::KEYS[..], &["scrub"]].concat(), diagnostics);
    if let Some((key, reason)) = settings.violation().filter(|_| diagnostics.rejected.len() == earlier_errors) {
        fields.invalid(key, reason, diagnostics);
    }
    Some(settings)
}
