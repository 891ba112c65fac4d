//! Translates secrets and configs.
//!
//! Under `up`, one that comes from a file is a read-only bind mount, as in Docker Compose. All others are stored with
//! the managers, and the agent writes them to files. An encrypted file is always stored, and as a secret, because the
//! agent writes configs to its disk.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use model::variables::SECRETS_ATTRIBUTE;
use model::{
    ConfigFile, ConfigSpec, ContainerSpec, FileTarget, Mount, MountSource, SecretData, SecretFile, SecretSpec, Stack,
};

use super::TranslateOptions;
use super::diagnostics::Diagnostics;
use super::fields::Fields;
use crate::content::{BASE64_ATTRIBUTE, WITHHELD_ATTRIBUTE, decode, is_withheld};
use crate::error::Error;
use crate::files::Files;
use crate::node::{Map, Node};
use crate::project::Project;

/// The key that turns off the decryption of a secret or config.
const SOPS: &str = "x-orca-sops";

/// Adds the secrets and configs that the managers must store to the stack. External ones must already exist there.
pub fn declare(
    project: &Project,
    options: &TranslateOptions,
    files: &dyn Files,
    stack: &mut Stack,
    diagnostics: &mut Diagnostics,
) {
    let reader = |section, max_size| ObjectReader { project, options, files, section, max_size };
    let owner = Some(project.name.clone());
    for StoredObject { name, labels, data, template, .. } in
        reader("secrets", SecretSpec::MAX_SIZE).read_all(&project.secrets, diagnostics)
    {
        stack.secrets.push(SecretSpec { name, labels, stack: owner.clone(), data: SecretData::new(data), template });
    }

    for StoredObject { name, labels, data, template, is_decrypted } in
        reader("configs", ConfigSpec::MAX_SIZE).read_all(&project.configs, diagnostics)
    {
        if is_decrypted {
            let name = decrypted_config_name(&name);
            stack.secrets.push(SecretSpec {
                name,
                labels,
                stack: owner.clone(),
                data: SecretData::new(data),
                template,
            });
        } else {
            stack.configs.push(ConfigSpec { name, labels, stack: owner.clone(), data, template });
        }
    }
}

/// Returns the name of the secret that holds a decrypted config.
fn decrypted_config_name(config: &str) -> String {
    format!("{config}.sops")
}

/// Adds the secrets of routes and variables that [`declare`] has not stored. They come from the managers, also
/// under `up`. Call this after [`mount`], so that a container that uses the same file keeps its bind mount.
pub fn declare_unmounted_secrets(
    project: &Project,
    options: &TranslateOptions,
    files: &dyn Files,
    stack: &mut Stack,
    diagnostics: &mut Diagnostics,
) {
    // `deploy.labels` has no effect under `up`.
    let in_stack = project.services.values().filter(|_| options.is_stack);
    let labelled = crate::routes::labelled_secrets(in_stack, &project.secrets);

    let options = &TranslateOptions { is_stack: true, ..options.clone() };
    let reader = ObjectReader { project, options, files, section: "secrets", max_size: SecretSpec::MAX_SIZE };
    let used = project.services.values().flat_map(crate::routes::secrets).map(|(key, _)| key);
    let used = used.chain(project.services().flat_map(|service| service.variable_secrets()).map(|(key, _)| key));
    let used: BTreeSet<&str> = used.chain(labelled.iter().map(String::as_str)).collect();
    for (key, node) in project.secrets.iter().filter(|(key, _)| used.contains(key.as_str())) {
        let Some(StoredObject { name, labels, data, template, .. }) = reader.read(key, node, diagnostics) else {
            continue;
        };
        if stack.secrets.iter().all(|secret| secret.name != name) {
            let owner = Some(project.name.clone());
            stack.secrets.push(SecretSpec { name, labels, stack: owner, data: SecretData::new(data), template });
        }
    }
}

/// A secret or config that the managers store.
struct StoredObject {
    name: String,
    labels: BTreeMap<String, String>,
    data: Vec<u8>,
    template: bool,
    is_decrypted: bool,
}

/// Reads the top-level `secrets` or `configs`.
struct ObjectReader<'a> {
    project: &'a Project,
    options: &'a TranslateOptions,
    files: &'a dyn Files,
    section: &'static str,
    /// The size limit of a stored object, in bytes.
    max_size: usize,
}

impl ObjectReader<'_> {
    /// Returns the objects to store. A secret that only a build uses is not one of them.
    fn read_all(&self, objects: &Map, diagnostics: &mut Diagnostics) -> Vec<StoredObject> {
        let mounts = self.project.services.values().filter_map(|service| service.get(self.section)?.as_list());
        let mounted: BTreeSet<&str> = mounts.flatten().filter_map(|mount| mount.get("source")?.as_str()).collect();
        let used = objects.iter().filter(|(key, _)| mounted.contains(key.as_str()));
        used.filter_map(|(key, node)| self.read(key, node, diagnostics)).collect()
    }

    fn read(&self, key: &str, node: &Node, diagnostics: &mut Diagnostics) -> Option<StoredObject> {
        let path = format!("{}.{key}", self.section);
        let fields = Fields::new(node, path.clone());
        if fields.take("driver").is_some() {
            fields.unsupported(
                "driver",
                Some("Orca uses its built-in secret store and has no driver plugins"),
                diagnostics,
            );
            return None;
        }

        fields.ignore(&["driver_opts"], "Orca uses its built-in secret store, which has no options", diagnostics);
        let template = fields.text("template_driver");
        if template.as_ref().is_some_and(|driver| driver != "golang") {
            fields.invalid("template_driver", "only golang is supported", diagnostics);
        }
        if fields.flag("external") {
            return None;
        }

        let may_be_withheld = self.section == "secrets" && fields.flag(WITHHELD_ATTRIBUTE);
        if may_be_withheld && is_withheld(node) && !self.options.allows_withheld_secrets {
            let reason = "only a stack keeps a stored value: use `stack deploy` or `plan --stack`, or set file";
            fields.invalid(WITHHELD_ATTRIBUTE, reason, diagnostics);
            return None;
        }

        let plain = decrypt(&fields, self.files).map_err(|error| diagnostics.push(error)).ok()?;
        let is_decrypted = plain.is_some();
        if !is_decrypted && template.is_none() && fields.text("file").is_some_and(|file| self.is_bind_mounted(&file)) {
            fields.ignore(&["labels"], "up bind-mounts the file and stores no object", diagnostics);
            return None;
        }

        let name = fields.text("name").unwrap_or_else(|| key.to_owned());
        let mut labels = fields.strings("labels");
        labels.insert("com.docker.compose.project".into(), self.project.name.clone());
        let data = plain.or_else(|| content(self.project, &path, &fields, self.files, diagnostics))?;
        fields.finish(diagnostics);

        if is_decrypted && data.is_empty() {
            diagnostics.push(Error::invalid(node.key_span, path, "the decrypted file is empty"));
            return None;
        }

        // CI systems pass a secret that they lack as an empty variable.
        if may_be_withheld && !is_withheld(node) && data.is_empty() {
            let reason = "the value is empty, and would replace the stored one: remove its source to keep that";
            diagnostics.push(Error::invalid(node.key_span, path, reason));
            return None;
        }

        let max_size = if is_decrypted { SecretSpec::MAX_SIZE } else { self.max_size };
        if data.len() > max_size {
            diagnostics.push(Error::invalid(node.key_span, path, format!("larger than {max_size} bytes")));
            return None;
        }

        // Docker Compose creates no file for empty content.
        (self.options.is_stack || !data.is_empty()).then_some(StoredObject {
            name,
            labels,
            data,
            template: template.is_some(),
            is_decrypted,
        })
    }

    /// Returns whether `file` is mounted from the daemon's host. A remote daemon gets a copy if there is a local file
    /// that fits into the store.
    fn is_bind_mounted(&self, file: &str) -> bool {
        let fits = |data: Vec<u8>| (1..=self.max_size).contains(&data.len());
        let can_copy = || self.files.read(Path::new(file)).ok().flatten().is_some_and(fits);
        !(self.options.is_stack || self.options.is_daemon_remote && can_copy())
    }
}

/// Returns the plain text of an object's `file`, if that is encrypted and the object does not opt out.
fn decrypt(fields: &Fields, files: &dyn Files) -> Result<Option<Vec<u8>>, Error> {
    if let Some(node) = fields.take(SOPS) {
        match node.scalar_text().as_deref() {
            Some("true") => {}
            Some("false") => return Ok(None),
            _ => return Err(Error::invalid(node.span, fields.path(SOPS), "expected true or false")),
        }
    }
    fields.text("file").map_or(Ok(None), |file| files.read_decrypted(Path::new(&file)))
}

fn content(
    project: &Project,
    path: &str,
    fields: &Fields,
    files: &dyn Files,
    diagnostics: &mut Diagnostics,
) -> Option<Vec<u8>> {
    if let Some(node) = fields.take(BASE64_ATTRIBUTE) {
        let data = decode(node);
        if data.is_none() {
            fields.invalid(BASE64_ATTRIBUTE, "expected a string in base64", diagnostics);
        }
        return data;
    }

    if let Some(variable) = fields.text("environment") {
        let value = variable_value(project, path, &variable);
        if value.is_none() {
            fields.invalid("environment", format!("environment variable {variable:?} is not set"), diagnostics);
        }
        return value.map(String::into_bytes);
    }

    // The canonical form omits an empty `content`.
    let Some(node) = fields.take("file") else { return Some(fields.text("content").unwrap_or_default().into_bytes()) };
    let path = node.as_str().unwrap_or_default();
    let reason = match files.read(Path::new(path)) {
        Ok(Some(bytes)) => return Some(bytes),
        Ok(None) => "no such file".to_owned(),
        Err(error) => error.reason,
    };

    diagnostics.push(Error::Read { at: node.span.into(), what: "cannot read", file: path.to_owned(), reason });
    None
}

/// Returns the value of `variable` in the environment of the file that declares the object at `path`.
fn variable_value(project: &Project, path: &str, variable: &str) -> Option<String> {
    let key = (path.to_owned(), variable.to_owned());
    project.env_contents.get(&key).or_else(|| project.environment.get(variable)).cloned()
}

/// Returns the content of a secret for a build, or `None` if it is external or cannot be read. As in BuildKit, an unset
/// variable is an empty secret.
pub fn build_secret(
    project: &Project,
    key: &str,
    node: &Node,
    files: &dyn Files,
    diagnostics: &mut Diagnostics,
) -> Option<Vec<u8>> {
    let path = format!("secrets.{key}");
    let fields = Fields::new(node, path.clone());
    match fields.text("environment") {
        _ if fields.flag("external") || is_withheld(node) => None,
        Some(variable) => Some(variable_value(project, &path, &variable).unwrap_or_default().into_bytes()),
        None => {
            let plain = decrypt(&fields, files).map_err(|error| diagnostics.push(error)).ok()?;
            plain.or_else(|| content(project, &path, &fields, files, diagnostics))
        }
    }
}

/// Adds a service's secrets and configs to its container. `stack` holds those that [`declare`] has stored.
pub fn mount(
    project: &Project,
    fields: &Fields,
    stack: &Stack,
    container: &mut ContainerSpec,
    diagnostics: &mut Diagnostics,
) {
    for (section, objects, directory) in
        [("secrets", &project.secrets, "/run/secrets/"), ("configs", &project.configs, "/")]
    {
        for (index, node) in fields.list(section).iter().enumerate() {
            let item = Fields::new(node, format!("{}[{index}]", fields.path(section)));
            let source = item.text("source").unwrap_or_default();
            let Some(object) = objects.get(&source) else { continue };
            let object = Fields::new(object, format!("{section}.{source}"));
            let name = object.text("name").unwrap_or_else(|| source.clone());
            let has_secret = |name: &str| stack.secrets.iter().any(|secret| secret.name == name);
            let decrypted = Some(decrypted_config_name(&name)).filter(|name| section == "configs" && has_secret(name));
            let is_secret = section == "secrets" || decrypted.is_some();
            let name = decrypted.unwrap_or(name);

            let is_stored = match is_secret {
                true => has_secret(&name),
                false => stack.configs.iter().any(|config| config.name == name),
            };
            let file = target(&item, directory);
            let template = object.take("template_driver").is_some();

            match (is_stored || object.flag("external"), object.text("file")) {
                (true, _) if is_secret => container.secrets.push(SecretFile { secret: name, id: None, template, file }),
                (true, _) => container.configs.push(ConfigFile { config: name, id: None, template, file }),
                (false, Some(path)) => bind(&item, path, file.path, &mut container.mounts, diagnostics),
                (false, None) => {
                    let path = format!("{}[{index}]", fields.path(section));
                    diagnostics.no_effect(node.span, path, "its content is empty, so no file is created");
                }
            }
        }
    }
}

/// Adds the secrets of `x-orca-secret-environment` to a service's container.
pub fn set_variables(project: &Project, fields: &Fields, container: &mut ContainerSpec, diagnostics: &mut Diagnostics) {
    let Some(node) = fields.take(SECRETS_ATTRIBUTE) else { return };
    let Some(variables) = node.as_map() else {
        return fields.invalid(SECRETS_ATTRIBUTE, "expected a mapping, such as {PASSWORD: db_password}", diagnostics);
    };

    // The order in the file must not make the spec differ.
    for (variable, node) in BTreeMap::from_iter(variables) {
        let entry = format!("{SECRETS_ATTRIBUTE}.{variable}");
        let Some((key, secret)) = node.as_str().and_then(|key| project.secrets.get_key_value(key)) else {
            fields.invalid(&entry, "expected the key of a top-level secret", diagnostics);
            continue;
        };
        if container.env.contains_key(variable) {
            let reason = "environment or env_file also sets this variable, which would hide the secret: remove one";
            fields.invalid(&entry, reason, diagnostics);
        }

        let name = secret.get("name").and_then(Node::as_str).unwrap_or(key);
        let template = secret.get("template_driver").is_some();
        container.secrets.push(SecretFile { template, ..SecretFile::for_variable(variable, name) });
    }
}

/// Returns the path, owner and mode of a mounted secret or config. A relative target is resolved against `directory`.
fn target(item: &Fields, directory: &str) -> FileTarget {
    let target = item.text("target").or_else(|| item.text("source")).unwrap_or_default();
    let path = if target.starts_with('/') { target } else { format!("{directory}{target}") };
    // The canonical form of a mode is an octal string.
    let mode = item.text("mode").and_then(|mode| u32::from_str_radix(mode.as_str(), 8).ok()).unwrap_or(0o444);
    let owner = |key| item.text(key).unwrap_or_else(|| "0".to_owned());
    FileTarget { path, uid: owner("uid"), gid: owner("gid"), mode: mode & 0o7777 }
}

fn bind(item: &Fields, path: String, target: String, mounts: &mut Vec<Mount>, diagnostics: &mut Diagnostics) {
    if mounts.iter().any(|mount| mount.target == target) {
        return item.no_effect("source", format!("another mount has the target {target}"), diagnostics);
    }
    item.ignore(&["uid", "gid", "mode"], "up bind-mounts the file, which keeps its owner and mode", diagnostics);
    let (propagation, recursive) = Default::default();
    let source = MountSource::Bind { path, create: false, propagation, recursive, relabel: None };
    mounts.push(Mount { target, read_only: true, source });
}
