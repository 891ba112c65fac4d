//! Turns Kubernetes manifests into a project that is deployed like any other stack.

mod hooks;
mod inputs;
mod secrets;
mod upgrade;

use compose_spec::{Privilege, Project};
use kube::{Conversion, Input, Options};

use crate::error::Result;
use crate::frontend::Frontend;
use crate::project::LoadedProject;
use crate::warnings;

pub use hooks::hooks_request;
pub use inputs::read;
pub use secrets::{OnChange, SecretPolicy, find_stored_secrets};
pub use upgrade::check_upgrade;

/// Converts manifests and reports their warnings.
pub fn convert(frontend: &dyn Frontend, inputs: &[Input], options: &Options) -> Result<Conversion> {
    let conversion = kube::convert(inputs, options)?;
    warnings::report(frontend, conversion.warnings.iter().map(|warning| frontend.sanitize(&warning.to_string())));
    Ok(conversion)
}

/// Loads a conversion as the stack `name`, and warns about everything that it uses outside that stack.
pub fn load(frontend: &'static dyn Frontend, conversion: &Conversion, name: &str) -> Result<LoadedProject> {
    let loaded = LoadedProject::converted(frontend, conversion, name)?;
    let mut requests = Vec::new();
    for privilege in compose_spec::privileges(&loaded.project) {
        let (kind, key) = privilege.owner.split_once(' ').unwrap_or_default();
        if stays_in_stack(&loaded.project, kind, key, &privilege) {
            continue;
        }

        let origin = conversion.origins.get(&format!("{kind}s.{key}"));
        let owner = origin.map_or_else(|| privilege.owner.clone(), ToString::to_string);
        let path = privilege.read_path.map(|path| format!(": {}", path.display())).unwrap_or_default();
        let message = format!("{owner}: requests access beyond the stack: {}{path}", privilege.description);
        requests.push(frontend.sanitize(&message));
    }

    warnings::report(frontend, requests);
    Ok(loaded)
}

/// Recognizes the settings that are harmless because the converter chooses their values.
fn stays_in_stack(project: &Project, kind: &str, key: &str, privilege: &Privilege) -> bool {
    match kind {
        "service" => privilege.description.starts_with("pid: container:"),
        "volume" => project.volumes.get(key).is_some_and(|volume| {
            volume.get("external").and_then(|flag| flag.as_bool()) != Some(true) && volume.get("driver_opts").is_none()
        }),
        _ => privilege.read_path.is_some(),
    }
}
