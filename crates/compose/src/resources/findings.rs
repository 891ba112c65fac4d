//! Reports the node's findings about a project's settings at their place in the Compose files.

use std::collections::BTreeSet;

use api::node::SettingFinding;
use compose_spec::{Project, ResourceKind};
use model::Setting;

use crate::error::{Error, Result};
use crate::report::reporter::Reporter;
use crate::warnings;

/// Warns about each setting that has no effect, and fails with the messages for the invalid ones. Text that several
/// services share through an anchor is reported once.
pub fn report(reporter: &dyn Reporter, project: &Project, findings: Vec<SettingFinding>) -> Result<()> {
    let mut problems = Vec::new();
    let mut ignored = Vec::new();
    let mut seen = BTreeSet::new();
    for SettingFinding { service, setting, value, reason, is_error } in findings {
        let setting = Setting::from_name(&setting);
        let volume = project.locate_resource(ResourceKind::Volume, &value).filter(|_| setting == Some(Setting::Volume));
        let (at, path) = volume.unwrap_or_else(|| {
            project.locate(&service, setting.map(Setting::compose_keys).unwrap_or_default(), &value)
        });
        match (seen.insert(format!("{at}{reason}")), is_error) {
            (false, _) => {}
            (true, true) => problems.push(format!("{at}{path}: {reason}")),
            (true, false) if setting == Some(Setting::Relabel) => {
                ignored.push(format!("{at}{path}.bind.selinux has no effect: {reason}"))
            }
            (true, false) => ignored.push(format!("{at}{path} has no effect: {reason}")),
        }
    }

    warnings::report(reporter, ignored);
    if problems.is_empty() { Ok(()) } else { Err(Error::Preflight(problems)) }
}

/// Prefixes `reason` with the place where the files declare the resource `name`, if they do.
pub fn at_resource(project: &Project, kind: ResourceKind, name: &str, reason: &str) -> String {
    project.locate_resource(kind, name).map_or_else(|| reason.to_owned(), |(at, path)| format!("{at}{path}: {reason}"))
}

/// Prefixes `reason` with the place of a service's attribute, or of its entry that matches `value`.
pub fn at_attribute(project: &Project, service: &str, attribute: &str, value: &str, reason: &str) -> String {
    let (at, path) = project.locate(service, &[attribute], value);
    format!("{at}{path}: {reason}")
}
