//! The Container Device Interface (CDI): vendor files that describe how to expose a device to containers. Pure.
//!
//! See <https://github.com/cncf-tags/container-device-interface/blob/main/SPEC.md>.
//!
//! - [`Document`]: one specification file, in JSON or YAML
//! - [`Registry`]: all specification files on a node
//! - [`Edits`]: the container changes that device requests resolve to

mod document;

use std::collections::{BTreeMap, BTreeSet};

use model::{CDI, DeviceRequest, GPU_KIND, Setting};

use super::invalid_spec;
use crate::Result;

pub use document::{DeviceNode, Document, Hook, HookKind, Mount};

/// The device name that stands for all devices of a kind.
const ALL: &str = "all";

/// All CDI specifications on a node. Files from later directories take precedence.
#[derive(Debug, Default)]
pub struct Registry {
    documents: Vec<LoadedDocument>,
    /// One error message for each file that could not be loaded.
    load_errors: Vec<String>,
}

#[derive(Debug)]
struct LoadedDocument {
    /// The index of the file's directory. Higher indexes take precedence.
    directory: usize,
    path: String,
    document: Document,
}

/// The changes that CDI devices make to a container.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Edits {
    /// Environment variables, as `NAME=VALUE`.
    pub env: Vec<String>,
    /// Device nodes to create.
    pub devices: Vec<DeviceNode>,
    /// Host files and directories to mount.
    pub mounts: Vec<Mount>,
    /// Hooks to run on the host.
    pub hooks: Vec<Hook>,
    /// Supplementary groups in addition to the user's own.
    pub groups: Vec<u32>,
}

impl Registry {
    /// Parses and adds a file from the directory with index `directory`. A parse error is recorded, and reported only
    /// if a device lookup fails later.
    pub fn add(&mut self, directory: usize, path: String, text: &str) {
        match Document::parse(&path, text) {
            Ok(document) => self.documents.push(LoadedDocument { directory, path, document }),
            Err(reason) => self.load_errors.push(format!("{path}: {reason}")),
        }
    }

    /// Records the error for a file that could not be read.
    pub fn add_load_error(&mut self, reason: String) {
        self.load_errors.push(reason);
    }

    /// Resolves device requests to container edits.
    ///
    /// # Errors
    /// Fails if a device is unknown, is defined twice, or needs an edit that Orca does not support.
    pub fn edits(&self, requests: &[DeviceRequest]) -> Result<Edits> {
        let mut edits = Edits::default();
        let mut applied = BTreeMap::new();
        for request in requests {
            for name in self.qualified_names(request)? {
                let (doc_index, device) = self.find(&name)?;
                let document = &self.documents[doc_index].document;
                // Apply a file's common edits once, before its first device.
                if applied.insert(doc_index, ()).is_none() {
                    document
                        .container_edits
                        .apply(&mut edits)
                        .map_err(|error| invalid_spec(Setting::Device, &name, error.to_string()))?;
                }

                document.devices[device]
                    .container_edits
                    .apply(&mut edits)
                    .map_err(|error| invalid_spec(Setting::Device, &name, error.to_string()))?;
            }
        }
        Ok(edits)
    }

    /// Returns the qualified names of all devices.
    pub fn all_devices(&self) -> BTreeSet<String> {
        let documents = self.documents.iter().map(|loaded| &loaded.document);
        documents
            .flat_map(|own| own.devices.iter().map(move |device| format!("{}={}", own.kind, device.name)))
            .collect()
    }

    /// Resolves a `RUN --device` argument to qualified device names.
    ///
    /// `KIND` selects the first device of that kind, and `KIND=*` selects all of them. `KIND=NAME` selects the device
    /// or the device class called `NAME`.
    pub fn resolve_build_devices(&self, wanted: &str) -> Vec<String> {
        let (kind, name) = wanted.split_once('=').unwrap_or((wanted, ""));
        let mut found = self.device_names(kind);
        match name {
            "" => found.truncate(1),
            "*" => {}
            name if found.contains(&name) => found = vec![name],
            class => found.retain(|name| {
                let documents = self.documents.iter().map(|loaded| &loaded.document).filter(|own| own.kind == kind);
                let mut devices = documents.flat_map(|own| own.devices.iter().map(move |device| (own, device)));
                devices.any(|(own, device)| device.name == *name && own.has_class(device, class))
            }),
        }
        found.into_iter().map(|name| format!("{kind}={name}")).collect()
    }

    /// Resolves a device request to qualified device names.
    fn qualified_names(&self, request: &DeviceRequest) -> Result<Vec<String>> {
        let requested = || match (request.device_ids.as_slice(), request.count) {
            ([], -1) => ALL.to_owned(),
            ([], count) => count.to_string(),
            (ids, _) => ids.join(","),
        };

        if !request.options.is_empty() {
            let options: Vec<&str> = request.options.keys().map(String::as_str).collect();
            return Err(invalid_spec(Setting::DeviceOption, options.join(","), "CDI devices do not take options"));
        }

        match request.driver.as_str() {
            CDI => Ok(request.device_ids.clone()),
            _ if request.is_for_gpus() => {
                let devices = self.device_names(GPU_KIND);
                if devices.is_empty() {
                    let reason = self.with_load_errors(format!(
                        "this node has no device of kind {GPU_KIND}: run `nvidia-ctk cdi generate --output=/etc/cdi/nvidia.yaml` to register NVIDIA GPUs"
                    ));
                    return Err(invalid_spec(Setting::Gpus, requested(), reason));
                }
                gpus(request, &devices).map_err(|reason| invalid_spec(Setting::Gpus, requested(), reason))
            }
            "" => {
                let wanted = request.capabilities.join(",");
                Err(invalid_spec(Setting::DeviceCapabilities, wanted, "only the gpu capability is supported"))
            }
            other => Err(invalid_spec(
                Setting::DeviceDriver,
                other,
                "the supported drivers are cdi and nvidia (through CDI)",
            )),
        }
    }

    /// Returns the sorted, unique names of the devices of a kind.
    fn device_names(&self, kind: &str) -> Vec<&str> {
        let documents = self.documents.iter().filter(|loaded| loaded.document.kind == kind);
        let mut names: Vec<&str> =
            documents.flat_map(|loaded| &loaded.document.devices).map(|device| device.name.as_str()).collect();
        names.sort_unstable();
        names.dedup();
        names
    }

    /// Looks up a `KIND=NAME` device and returns its document index and device index. A definition in a later CDI
    /// directory takes precedence. Two definitions in the same directory are an error.
    fn find(&self, qualified: &str) -> Result<(usize, usize)> {
        let (kind, name) = qualified.split_once('=').unwrap_or((qualified, ""));
        let mut found: Vec<(usize, usize)> = Vec::new();
        for (doc_index, LoadedDocument { document, .. }) in self.documents.iter().enumerate() {
            if document.kind == kind
                && let Some(device) = document.devices.iter().position(|device| device.name == name)
            {
                found.push((doc_index, device));
            }
        }

        let top_priority = found.iter().map(|(doc_index, _)| self.documents[*doc_index].directory).max();
        found.retain(|(doc_index, _)| Some(self.documents[*doc_index].directory) == top_priority);
        match found[..] {
            [one] => Ok(one),
            [] => {
                let known = self.device_names(kind);
                let reason = match known.is_empty() {
                    true => format!("no file in the node's CDI directories describes devices of kind {kind:?}"),
                    false => format!("available devices of this kind: {}", known.join(", ")),
                };
                Err(invalid_spec(Setting::Device, qualified, self.with_load_errors(reason)))
            }
            [(first, _), (second, _), ..] => {
                let paths = (&self.documents[first].path, &self.documents[second].path);
                Err(invalid_spec(
                    Setting::Device,
                    qualified,
                    format!("both {} and {} define this device", paths.0, paths.1),
                ))
            }
        }
    }

    fn with_load_errors(&self, reason: String) -> String {
        match self.load_errors.as_slice() {
            [] => reason,
            broken => format!("{reason}; these CDI files failed to load: {}", broken.join("; ")),
        }
    }
}

/// Selects GPUs by ID, by count, or all of them, and returns their qualified names.
fn gpus(request: &DeviceRequest, devices: &[&str]) -> Result<Vec<String>, String> {
    let qualified = |name: &str| format!("{GPU_KIND}={name}");
    if !request.device_ids.is_empty() {
        return Ok(request.device_ids.iter().map(|id| qualified(id)).collect());
    }

    if request.count == -1 {
        if devices.contains(&ALL) {
            return Ok(vec![qualified(ALL)]);
        }
        return Ok(devices.iter().map(|name| qualified(name)).collect());
    }

    let mut numbers: Vec<u32> = devices.iter().filter_map(|name| name.parse().ok()).collect();
    numbers.sort_unstable();
    let count = usize::try_from(request.count).map_err(|_| "expected a number or \"all\"".to_owned())?;
    if count > numbers.len() {
        return Err(format!("the node has {} GPU(s)", numbers.len()));
    }
    Ok(numbers[..count].iter().map(|number| qualified(&number.to_string())).collect())
}

#[cfg(test)]
mod tests;
