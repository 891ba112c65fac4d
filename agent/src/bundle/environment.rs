//! The arguments, environment variables and working directory of a container's process.

use model::ContainerSpec;
use oci::manifest::RunConfig;

use super::BundleInput;
use crate::{Error, Result};

const PATH: &str = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin";

/// Returns the entrypoint followed by the command. As in Docker, an entrypoint in the spec replaces the image's
/// entrypoint and clears the image's command.
///
/// # Errors
/// Returns [`Error::NoCommand`] if the result is empty.
pub fn args(spec: &ContainerSpec, image: &RunConfig) -> Result<Vec<String>> {
    let image_entrypoint = image.entrypoint.as_deref().unwrap_or_default();
    let image_command = image.cmd.as_deref().unwrap_or_default();
    let (entrypoint, default_command) = match &spec.entrypoint {
        Some(entrypoint) => (entrypoint.as_slice(), &[][..]),
        None => (image_entrypoint, image_command),
    };
    let command = spec.command.as_deref().unwrap_or(default_command);
    let args: Vec<String> = entrypoint.iter().chain(command).cloned().collect();
    if args.iter().all(String::is_empty) { Err(Error::NoCommand) } else { Ok(args) }
}

/// Returns the process environment as `NAME=VALUE` strings.
///
/// Docker's defaults are overridden by the image's variables. Variables that the spec unsets are then removed, and the
/// spec's own variables are applied last. The shim adds `HOME` if it is still unset.
pub fn environment(input: &BundleInput<'_>) -> Vec<String> {
    let mut variables: Vec<(String, String)> = vec![("PATH".into(), PATH.into())];
    variables.push(("HOSTNAME".into(), input.hostname.into()));
    if input.spec.tty {
        variables.push(("TERM".into(), "xterm".into()));
    }
    if input.spec.systemd == model::SystemdMode::Always {
        variables.extend(super::systemd::variables(input.id));
    }

    let is_kept = |key: &str| !input.spec.unset_env.iter().any(|unset| unset == key);
    variables.retain(|(key, _)| is_kept(key));
    let image = input.image.env.iter().filter_map(|entry| entry.split_once('=')).filter(|(key, _)| is_kept(key));
    let spec = input.spec.env.iter().map(|(key, value)| (key.as_str(), value.as_str()));
    for (key, value) in image.chain(spec) {
        match variables.iter_mut().find(|(known, _)| known == key) {
            Some((_, old)) => *old = value.into(),
            None => variables.push((key.into(), value.into())),
        }
    }
    variables.into_iter().map(|(key, value)| format!("{key}={value}")).collect()
}

/// Returns whether the environment has `TERM` only because the container has a terminal.
pub fn has_implicit_term(spec: &ContainerSpec, image: &RunConfig) -> bool {
    spec.tty && !spec.env.contains_key("TERM") && image.env_value("TERM").is_none()
}

/// Returns the spec's working directory, else the image's, else `/`, as an absolute path without `.` or `..`.
pub fn working_dir(spec: &ContainerSpec, image: &RunConfig) -> String {
    let own = spec.working_dir.as_deref().filter(|path| !path.is_empty());
    model::clean_container_path(own.unwrap_or(&image.working_dir))
}
