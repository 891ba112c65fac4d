//! The format of a CDI specification file.

use serde::Deserialize;

use super::Edits;

/// The maximum number of devices in a CDI file, and of edits of each kind (such as mounts) for a container. Real
/// hardware stays far below this limit.
const MAX_ENTRIES: usize = 4096;
/// The annotation that groups devices under one class name for `RUN --device`.
const CLASS_ANNOTATION: &str = "org.mobyproject.buildkit.device.class";

/// The reason why a CDI file could not be loaded.
#[derive(Debug, thiserror::Error)]
pub enum ParseError {
    /// The file is not valid JSON, or does not match the CDI schema.
    #[error(transparent)]
    Json(#[from] serde_json::Error),
    /// The YAML content does not match the CDI schema.
    #[error(transparent)]
    Yaml(#[from] yaml_serde::Error),
    #[error("not valid YAML, or has anchors, aliases or tags, which are not supported: {0}")]
    YamlSyntax(yaml_serde::Error),
    #[error("unsupported cdiVersion {0:?}: expected 0.3 to 1.1")]
    Version(String),
    #[error("too many devices: found {0}, the maximum is {MAX_ENTRIES}")]
    TooManyDevices(usize),
}

/// The reason why the edits in a CDI file cannot be applied to a container.
#[derive(Debug, thiserror::Error)]
pub enum EditError {
    #[error("the CDI fields netDevices and intelRdt are not supported")]
    UnsupportedField,
    #[error("invalid environment variable {0:?}: expected NAME=VALUE")]
    Variable(String),
    #[error("mount type {:?} is not supported: only bind mounts are allowed", .0.as_deref().unwrap_or_default())]
    MountType(Option<String>),
    #[error("cannot mount {host_path} on {container_path}: both paths must be absolute")]
    RelativeMount { host_path: String, container_path: String },
    #[error("invalid device node {path} with permissions {permissions:?}: expected a path in /dev and any of r, w, m")]
    DeviceNode { path: String, permissions: String },
    #[error("poststop hooks are not supported, because a container may exit while the daemon is not running")]
    PoststopHook,
    #[error("hook {0} must have an absolute path and a positive timeout")]
    Hook(String),
    #[error(
        "the container would have more than {MAX_ENTRIES} CDI edits of one kind (variables, devices, mounts or hooks)"
    )]
    TooManyEdits,
}

/// A CDI specification file. Unknown fields are rejected, because a device would not work with only some of its edits.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Document {
    cdi_version: String,
    /// The device kind, as `vendor.com/class`.
    pub kind: String,
    /// Annotations that apply to all devices in the file.
    #[serde(default)]
    annotations: serde_json::Map<String, serde_json::Value>,
    /// The devices of this kind.
    pub devices: Vec<Device>,
    /// Edits that apply when any device in the file is requested.
    #[serde(default)]
    pub container_edits: ContainerEdits,
}

/// A named device in a CDI specification.
#[derive(Debug, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Device {
    /// The part of the qualified device name after `=`.
    #[serde(deserialize_with = "name")]
    pub name: String,
    #[serde(default)]
    annotations: serde_json::Map<String, serde_json::Value>,
    /// Edits that apply when this device is requested.
    #[serde(default)]
    pub container_edits: ContainerEdits,
}

/// Deserializes a device name. Numbers are accepted too, because YAML parses an unquoted `0` as a number.
fn name<'de, D: serde::Deserializer<'de>>(from: D) -> Result<String, D::Error> {
    match serde_json::Value::deserialize(from)? {
        serde_json::Value::String(name) => Ok(name),
        serde_json::Value::Number(number) => Ok(number.to_string()),
        other => Err(serde::de::Error::custom(format!("invalid device name {other}: expected a string or a number"))),
    }
}

/// Deserializes permission bits. Go's YAML library reads `0640` as an octal number, but in YAML 1.2 it is a string.
fn file_mode<'de, D: serde::Deserializer<'de>>(from: D) -> Result<Option<u32>, D::Error> {
    let value = serde_json::Value::deserialize(from)?;
    match value.as_str().and_then(|text| text.strip_prefix('0')) {
        Some(digits) => u32::from_str_radix(digits, 8).map(Some).map_err(serde::de::Error::custom),
        None => serde_json::from_value(value).map_err(serde::de::Error::custom),
    }
}

/// The changes that a CDI specification makes to a container.
#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct ContainerEdits {
    env: Vec<String>,
    device_nodes: Vec<DeviceNode>,
    mounts: Vec<Mount>,
    hooks: Vec<Hook>,
    additional_gids: Vec<u32>,
    /// Host network interfaces (CDI 1.1). Not supported.
    net_devices: Vec<serde_json::Value>,
    intel_rdt: Option<serde_json::Value>,
}

/// A device node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct DeviceNode {
    /// The path in the container.
    pub path: String,
    /// The path on the host, if it differs from `path`.
    pub host_path: Option<String>,
    /// The device type: `b`, `c`, `u` or `p`. If the type and numbers are omitted, those of the host device are used.
    #[serde(rename = "type")]
    pub kind: Option<String>,
    /// The major device number.
    pub major: Option<i64>,
    /// The minor device number.
    pub minor: Option<i64>,
    /// The permission bits of the device node.
    #[serde(deserialize_with = "file_mode")]
    pub file_mode: Option<u32>,
    /// The cgroup permissions: any combination of `r`, `w` and `m`.
    pub permissions: Option<String>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
}

/// A bind mount.
#[derive(Debug, Clone, Default, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", default, deny_unknown_fields)]
pub struct Mount {
    pub host_path: String,
    pub container_path: String,
    /// Mount options, as in mount(8).
    pub options: Vec<String>,
    /// The mount type. Only `bind` is supported, and it is the default.
    #[serde(rename = "type")]
    pub kind: Option<String>,
}

/// An OCI hook: a host executable that runs at a point in the container lifecycle.
#[derive(Debug, Clone, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase", deny_unknown_fields)]
pub struct Hook {
    /// The lifecycle point at which the hook runs.
    #[serde(rename = "hookName")]
    pub kind: HookKind,
    /// The absolute path of the executable.
    pub path: String,
    /// The arguments, including `argv[0]`.
    #[serde(default)]
    pub args: Vec<String>,
    /// Environment variables, as `NAME=VALUE`.
    #[serde(default)]
    pub env: Vec<String>,
    /// The number of seconds after which the hook is killed.
    #[serde(default)]
    pub timeout: Option<i64>,
}

/// The hook points defined by the OCI runtime specification.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Deserialize)]
#[serde(rename_all = "camelCase")]
pub enum HookKind {
    Prestart,
    CreateRuntime,
    CreateContainer,
    StartContainer,
    Poststart,
    Poststop,
}

impl Document {
    /// Returns whether `device` belongs to `class` according to BuildKit's device class annotation.
    pub fn has_class(&self, device: &Device, class: &str) -> bool {
        let own = device.annotations.get(CLASS_ANNOTATION).or_else(|| self.annotations.get(CLASS_ANNOTATION));
        own.is_some_and(|own| own == class)
    }

    /// Parses a CDI file as JSON if `path` ends in `.json`, and as YAML otherwise.
    ///
    /// # Errors
    /// Fails if the file is malformed, has an unsupported version, or has too many devices.
    pub fn parse(path: &str, text: &str) -> Result<Self, ParseError> {
        let document: Self = if path.ends_with(".json") {
            serde_json::from_value(serde_json::from_str(text)?)?
        } else {
            parse_yaml(text)?
        };

        match document.cdi_version.split_once('.') {
            Some(("0" | "1", _)) => {}
            _ => return Err(ParseError::Version(document.cdi_version)),
        }
        if document.devices.len() > MAX_ENTRIES {
            return Err(ParseError::TooManyDevices(document.devices.len()));
        }
        Ok(document)
    }
}

/// Parses the first YAML document in `text`. Rejects anchors, aliases and tags, which vendor tools do not generate.
fn parse_yaml(text: &str) -> Result<Document, ParseError> {
    fn first_document(text: &str) -> yaml_serde::Deserializer<'_> {
        yaml_serde::Deserializer::from_str(text).next().unwrap_or_else(|| yaml_serde::Deserializer::from_str(""))
    }

    // The library cannot disable aliases, and does not limit the size that they expand to. YAML allows `@` in scalars
    // and comments but not at the start of a token, so this copy parses only if it has no anchor, alias or tag.
    let masked = text.replace(['&', '*', '!'], "@");
    yaml_serde::Value::deserialize(first_document(&masked)).map_err(ParseError::YamlSyntax)?;

    Ok(Document::deserialize(first_document(text))?)
}

impl ContainerEdits {
    /// Validates these edits and appends them to `to`.
    pub(super) fn apply(&self, to: &mut Edits) -> Result<(), EditError> {
        if !self.net_devices.is_empty() || self.intel_rdt.is_some() {
            return Err(EditError::UnsupportedField);
        }
        if let Some(bad) = self.env.iter().find(|entry| !entry.contains('=') || entry.contains('\0')) {
            return Err(EditError::Variable(bad.clone()));
        }

        for mount in &self.mounts {
            if !matches!(mount.kind.as_deref(), None | Some("" | "bind" | "none")) {
                return Err(EditError::MountType(mount.kind.clone()));
            }
            if !mount.host_path.starts_with('/') || !mount.container_path.starts_with('/') {
                return Err(EditError::RelativeMount {
                    host_path: mount.host_path.clone(),
                    container_path: mount.container_path.clone(),
                });
            }
        }

        for node in &self.device_nodes {
            let permissions = node.permissions.as_deref().unwrap_or_default();
            if !node.path.starts_with("/dev/") || !permissions.bytes().all(|byte| b"rwm".contains(&byte)) {
                return Err(EditError::DeviceNode { path: node.path.clone(), permissions: permissions.to_owned() });
            }
        }

        for hook in &self.hooks {
            if hook.kind == HookKind::Poststop {
                return Err(EditError::PoststopHook);
            }
            if !hook.path.starts_with('/') || hook.timeout.is_some_and(|timeout| timeout <= 0) {
                return Err(EditError::Hook(hook.path.clone()));
            }
        }

        to.env.extend(self.env.iter().cloned());
        to.devices.extend(self.device_nodes.iter().cloned());
        to.mounts.extend(self.mounts.iter().cloned());
        to.hooks.extend(self.hooks.iter().cloned());

        // The CDI specification says to ignore GID 0, which is root's group.
        to.groups.extend(self.additional_gids.iter().copied().filter(|gid| *gid != 0));
        match [to.env.len(), to.devices.len(), to.mounts.len(), to.hooks.len()]
            .iter()
            .any(|length| *length > MAX_ENTRIES)
        {
            true => Err(EditError::TooManyEdits),
            false => Ok(()),
        }
    }
}
