//! Sends the files and read-only directories that a project bind-mounts to a remote daemon, as secrets of its stack.

use std::collections::BTreeMap;
use std::path::Path;

use model::file_tree::{self, DIRECTORY_MODE, ENTRIES_MAX};
use model::{ContainerSpec, FileTarget, SecretFile, SecretSpec, Stack};

use super::diagnostics::Diagnostics;
use super::fields::Fields;
use crate::config::hash::sha256_hex;
use crate::files::{Files, PackError, Packed};
use crate::node::Node;
use crate::paths::PROJECT_PATH;
use crate::project::Project;
use crate::service::Service;

/// The secrets that replace bind mounts, by service.
#[derive(Default)]
pub struct ProjectFiles(BTreeMap<String, Vec<SecretFile>>);

impl ProjectFiles {
    /// Adds a secret to `stack` for each bind mount of a project's path, and refuses those that cannot be sent.
    pub fn declare(project: &Project, files: &dyn Files, stack: &mut Stack, diagnostics: &mut Diagnostics) -> Self {
        let mut sent = Self::default();
        for service in project.services() {
            for (index, node) in service.list(&["volumes"]).iter().enumerate() {
                let mount = Fields::new(node, format!("services.{}.volumes[{index}]", service.name));
                if !mount.flag(PROJECT_PATH) || mount.text("type").as_deref() != Some("bind") {
                    continue;
                }

                match as_secret(project, service, &mount, files) {
                    Ok((secret, file)) => {
                        stack.secrets.push(secret);
                        sent.0.entry(service.name.to_owned()).or_default().push(file);
                    }
                    Err(reason) => mount.invalid("source", reason, diagnostics),
                }
            }
        }
        sent
    }

    /// Replaces the bind mounts of a service's container with their secrets.
    pub fn mount(
        &self,
        service: Service,
        fields: &Fields,
        container: &mut ContainerSpec,
        diagnostics: &mut Diagnostics,
    ) {
        for secret in self.0.get(service.name).into_iter().flatten() {
            container.mounts.retain(|mount| mount.target != secret.file.path);
            container.secrets.push(secret.clone());
        }

        let sources = service.texts("volumes_from").filter_map(|item| item.split(':').next());
        for source in sources.filter(|source| self.0.contains_key(*source)) {
            let reason = format!(
                "the project's files that {source} mounts are not inherited on a remote daemon: list its mounts under \
                 volumes instead"
            );
            fields.invalid("volumes_from", reason, diagnostics);
        }
    }
}

/// Returns the secret that holds the source of `mount`, and the entry that mounts it. The error is the reason to refuse
/// the mount.
fn as_secret(
    project: &Project,
    service: Service,
    mount: &Fields,
    files: &dyn Files,
) -> Result<(SecretSpec, SecretFile), String> {
    let source = mount.text("source").unwrap_or_default();
    let target = mount.text("target").unwrap_or_default();
    let is_directory = files.is_directory(Path::new(&source));
    if is_directory && !mount.flag("read_only") {
        return Err(format!(
            "{source} is a writable directory on this machine, and the daemon is remote. If it holds code, remove \
             the mount and COPY it into the image. If it holds data, {}. If the service only reads it, add :ro to \
             send it with the release",
            volume_advice(&source, &target)
        ));
    }

    let packed = files.pack(Path::new(&source));
    let is_declared_writable = mount.take("read_only").and_then(Node::as_bool) == Some(false);
    if is_declared_writable && !matches!(packed, Err(PackError::Missing | PackError::Special(_))) {
        return Err(format!(
            "{source} is a writable file on this machine, and the daemon is remote: keep it in a directory on a named \
             volume, or write the absolute path that it has on the server. If the service only reads it, use :ro or \
             `read_only: true` to send it with the release"
        ));
    }

    let Packed { access, data } = packed.map_err(|error| refusal(error, &source, &target))?;
    let name = secret_name(&project.name, service.name, &target);
    let secret = SecretSpec {
        name: name.clone(),
        labels: BTreeMap::from([(file_tree::LABEL.to_owned(), "true".to_owned())]),
        stack: Some(project.name.clone()),
        data,
        template: false,
    };

    let mode = if is_directory { access.mode | DIRECTORY_MODE } else { access.mode };
    let file = FileTarget { path: target, uid: access.uid.to_string(), gid: access.gid.to_string(), mode };
    Ok((secret, SecretFile { secret: name, id: None, template: false, file }))
}

fn refusal(error: PackError, source: &str, target: &str) -> String {
    match error {
        PackError::Missing => format!(
            "{source} does not exist on this machine, so it cannot be sent to the remote daemon: create it, or write \
             the absolute path that it has on the server. For data, {}",
            volume_advice(source, target)
        ),
        PackError::TooLarge => format!(
            "{source} is too large to send to the remote daemon, which takes {} KiB and {ENTRIES_MAX} files for each \
             mount: COPY it into the image, and deploy with --build",
            SecretSpec::MAX_SIZE / 1024
        ),
        PackError::Special(path) => format!(
            "{} is a socket, pipe or device, which cannot be sent to the remote daemon: remove it, or write an \
             absolute path on the server",
            path.display()
        ),
        PackError::Unreadable { path, reason } => {
            format!("cannot read {} to send it to the remote daemon: {reason}", path.display())
        }
    }
}

/// Describes the named volume that replaces a bind mount.
fn volume_advice(source: &str, target: &str) -> String {
    // In the short syntax, a single letter is a Windows drive.
    let name = Some(slug(source)).filter(|name| name.len() > 1).unwrap_or_else(|| "data".to_owned());
    format!("replace the mount with the volume \"{name}:{target}\", and declare {name} under the top-level volumes")
}

/// Returns a name that is the same in every release. It does not depend on the content, which a viewer could otherwise
/// guess from it.
fn secret_name(stack: &str, service: &str, target: &str) -> String {
    format!("{stack}_{service}.{}.{}", slug(target), &sha256_hex(target.as_bytes())[..8])
}

/// Returns the last component of `path`, reduced to what is valid in the name of a volume or secret.
fn slug(path: &str) -> String {
    let name = path.trim_end_matches('/').rsplit('/').next().unwrap_or_default();
    let name = name.trim_start_matches(|c: char| !c.is_ascii_alphanumeric());
    name.chars().filter(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.' | '-')).take(32).collect()
}
