//! Translates secrets and configs: their contents, and the files that mount them into containers.

use std::collections::BTreeMap;
use std::path::Path;

use model::{ConfigFile, ConfigSpec, FileTarget, SecretData, SecretFile, SecretSpec, Stack};

use super::fields::Fields;
use crate::error::Error;
use crate::files::Files;
use crate::node::Node;
use crate::project::Project;

/// Maximum size of a secret or config, in bytes. Docker's limits are 500 KiB and 1000 KiB respectively.
const CONTENT_LIMIT: usize = 1000 * 1024;

/// Adds the secrets and configs in use to the stack. External ones must already exist in the store.
pub fn declare(project: &Project, files: &dyn Files, stack: &mut Stack, errors: &mut Vec<Error>) {
    for (key, node) in &project.secrets {
        if let Some((name, labels, data, template)) = object(project, "secrets", key, node, files, errors) {
            let (stack_name, data) = (Some(project.name.clone()), SecretData::new(data));
            stack.secrets.push(SecretSpec { name, labels, stack: stack_name, data, template });
        }
    }
    for (key, node) in &project.configs {
        if let Some((name, labels, data, template)) = object(project, "configs", key, node, files, errors) {
            stack.configs.push(ConfigSpec { name, labels, stack: Some(project.name.clone()), data, template });
        }
    }
}

/// The name, labels and content of a secret or config, and whether the content is a template.
type FileObject = (String, BTreeMap<String, String>, Vec<u8>, bool);

/// Translates one secret or config. Returns `None` if it is external or its content is rejected.
fn object(
    project: &Project,
    section: &str,
    key: &str,
    node: &Node,
    files: &dyn Files,
    errors: &mut Vec<Error>,
) -> Option<FileObject> {
    let fields = Fields::new(node, format!("{section}.{key}"));
    let name = fields.text("name").unwrap_or_else(|| key.to_owned());
    let mut labels = fields.strings("labels");
    labels.insert("com.docker.compose.project".into(), project.name.clone());
    let external = fields.flag("external");
    let data = if external { None } else { content(project, &format!("{section}.{key}"), &fields, files, errors) };
    for key in ["driver", "driver_opts"] {
        if fields.take(key).is_some() {
            fields.unsupported(key, Some("Orca uses its built-in secret store and has no driver plugins"), errors);
        }
    }
    let template = fields.text("template_driver");
    if template.as_ref().is_some_and(|driver| driver != "golang") {
        fields.invalid("template_driver", "only golang is supported".to_owned(), errors);
    }
    fields.finish(errors);
    let data = data?;
    if data.len() > CONTENT_LIMIT {
        errors.push(Error::invalid(
            node.key_span,
            format!("{section}.{key}"),
            format!("larger than {CONTENT_LIMIT} bytes"),
        ));
        return None;
    }
    Some((name, labels, data, template.is_some()))
}

fn content(
    project: &Project,
    path: &str,
    fields: &Fields,
    files: &dyn Files,
    errors: &mut Vec<Error>,
) -> Option<Vec<u8>> {
    if let Some(text) = fields.text("content") {
        return Some(text.into_bytes());
    }
    if let Some(variable) = fields.text("environment") {
        let content_key = (path.to_owned(), variable.clone());
        let value = project.env_contents.get(&content_key).or_else(|| project.environment.get(&variable)).cloned();
        if value.is_none() {
            fields.invalid("environment", format!("environment variable {variable:?} is not set"), errors);
        }
        return value.map(String::into_bytes);
    }
    let node = fields.take("file")?;
    let path = node.as_str().unwrap_or_default();
    let reason = match files.read(Path::new(path)) {
        Ok(Some(bytes)) => return Some(bytes),
        Ok(None) => "no such file".to_owned(),
        Err(error) => error.reason,
    };
    errors.push(Error::Read { at: node.span.into(), what: "cannot read", file: path.to_owned(), reason });
    None
}

/// Returns the content of a secret, or `None` if it is external or cannot be read.
pub fn secret_content(
    project: &Project,
    key: &str,
    node: &Node,
    files: &dyn Files,
    errors: &mut Vec<Error>,
) -> Option<Vec<u8>> {
    let path = format!("secrets.{key}");
    let fields = Fields::new(node, path.clone());
    if fields.flag("external") { None } else { content(project, &path, &fields, files, errors) }
}

/// Returns the secret files that a service mounts.
pub fn secret_files(project: &Project, fields: &Fields) -> Vec<SecretFile> {
    mounts(&project.secrets, fields, "secrets", "/run/secrets/")
        .map(|(secret, file, template)| SecretFile { secret, id: None, template, file })
        .collect()
}

/// Returns the config files that a service mounts.
pub fn config_files(project: &Project, fields: &Fields) -> Vec<ConfigFile> {
    mounts(&project.configs, fields, "configs", "/")
        .map(|(config, file, template)| ConfigFile { config, id: None, template, file })
        .collect()
}

/// Returns, for each mounted secret or config, its name in the store, its target in the container, and whether it is a
/// template. A relative target is resolved against `directory`.
fn mounts<'a>(
    objects: &'a crate::node::Map,
    fields: &Fields<'a>,
    key: &'static str,
    directory: &'a str,
) -> impl Iterator<Item = (String, FileTarget, bool)> + 'a {
    fields.list(key).iter().map(move |node| {
        let text = |field: &str| node.get(field).and_then(Node::as_str);
        let source = text("source").unwrap_or_default();
        let object = objects.get(source);
        let template = object.is_some_and(|object| object.get("template_driver").is_some());
        let name = object.and_then(|object| object.get("name")).and_then(Node::as_str).unwrap_or(source);
        let target = text("target").unwrap_or(source);
        let path = if target.starts_with('/') { target.to_owned() } else { format!("{directory}{target}") };
        // The canonical form of a mode is an octal string of at most four digits.
        let mode = text("mode").and_then(|mode| u32::from_str_radix(mode, 8).ok()).unwrap_or(0o444);
        let owner = |field: &str| text(field).unwrap_or("0").to_owned();
        (name.to_owned(), FileTarget { path, uid: owner("uid"), gid: owner("gid"), mode }, template)
    })
}
