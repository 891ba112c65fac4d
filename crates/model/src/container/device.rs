//! Host devices, specified by path or by a request that the node resolves from its CDI specs.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::{Setting, SettingError};

/// A host device.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Device {
    /// Path on the host.
    pub source: String,
    /// Path in the container.
    pub target: String,
    /// Cgroup permissions: any of `r` (read), `w` (write) and `m` (mknod).
    pub permissions: String,
}

/// A request for devices that the node selects and prepares: GPUs (`--gpus`) or CDI devices (`--device
/// vendor.com/class=name`).
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct DeviceRequest {
    /// The device driver, such as `cdi` or `nvidia`. Empty selects any driver that has the capabilities.
    pub driver: String,
    /// The number of devices. -1 requests all of them.
    pub count: i64,
    /// The ids of specific devices.
    pub device_ids: Vec<String>,
    /// Required device capabilities, such as `gpu`.
    pub capabilities: Vec<String>,
    /// Driver options.
    pub options: BTreeMap<String, String>,
}

/// The driver name for CDI devices.
pub const CDI: &str = "cdi";

/// The CDI device kind that `--gpus` resolves to.
pub const GPU_KIND: &str = "nvidia.com/gpu";

impl DeviceRequest {
    /// Returns whether the request asks for GPUs of the kind [`GPU_KIND`].
    pub fn is_for_gpus(&self) -> bool {
        matches!(self.driver.as_str(), "" | "nvidia") && self.capabilities.iter().any(|capability| capability == "gpu")
    }

    /// Describes what a node with these CDI `devices` lacks for the request. A request that no node can serve lacks
    /// nothing, so that the node reports what is wrong with it.
    pub fn missing_from(&self, devices: &BTreeSet<String>) -> Option<String> {
        let lacks = |name: String| (!devices.contains(&name)).then(|| format!("no device {name}"));
        if self.driver == CDI {
            return self.device_ids.iter().cloned().find_map(lacks);
        }
        if !self.is_for_gpus() {
            return None;
        }
        if !self.device_ids.is_empty() {
            return self.device_ids.iter().find_map(|id| lacks(format!("{GPU_KIND}={id}")));
        }

        let names = Vec::from_iter(devices.iter().filter_map(|name| name.strip_prefix(GPU_KIND)?.strip_prefix('=')));
        let numbered = names.iter().filter(|name| name.parse::<u32>().is_ok()).count();
        if names.is_empty() {
            return Some("no GPU".into());
        }
        usize::try_from(self.count)
            .is_ok_and(|count| count > numbered)
            .then(|| format!("fewer than {} GPUs", self.count))
    }

    /// Parses a qualified CDI device name, `vendor.com/class=name`. Returns `None` if `text` has another form.
    #[must_use]
    pub fn cdi(text: &str) -> Option<Self> {
        let (kind, name) = text.split_once('=')?;
        let (vendor, class) = kind.split_once('/')?;
        let is_valid_part = |text: &str, more: &[u8]| {
            text.starts_with(|first: char| first.is_ascii_alphanumeric())
                && text.bytes().all(|byte| byte.is_ascii_alphanumeric() || more.contains(&byte))
        };
        let valid = is_valid_part(vendor, b"_-.") && is_valid_part(class, b"_-.") && is_valid_part(name, b"_-.:");
        valid.then(|| Self { driver: CDI.into(), device_ids: vec![text.into()], ..Self::default() })
    }
}

/// A rule that allows access to devices.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct DeviceCgroupRule<'a> {
    /// `a` (all), `b` (block) or `c` (character).
    pub kind: &'a str,
    /// The major number, or `None` for any.
    pub major: Option<i64>,
    /// The minor number, or `None` for any.
    pub minor: Option<i64>,
    /// Any of `r` (read), `w` (write) and `m` (mknod).
    pub access: &'a str,
}

impl<'a> DeviceCgroupRule<'a> {
    /// Parses Docker's format `TYPE MAJOR:MINOR ACCESS`, such as `c 189:* rwm`.
    ///
    /// # Errors
    /// Fails if `text` has another form.
    pub fn parse(text: &'a str) -> Result<Self, SettingError> {
        let reason =
            "expected a type (a, b or c), MAJOR:MINOR (either may be *) and any of r, w, m, such as \"c 189:* rwm\"";
        let invalid = || SettingError::new(Setting::DeviceCgroupRule, text, reason);
        let number = |text: &str| match text {
            "*" => Ok(None),
            digits => digits.parse::<u32>().map(|number| Some(i64::from(number))).map_err(|_| invalid()),
        };

        let fields: Vec<&str> = text.split(' ').collect();
        let [kind @ ("a" | "b" | "c"), numbers, access] = fields[..] else { return Err(invalid()) };
        let (major, minor) = numbers.split_once(':').ok_or_else(invalid)?;
        if access.is_empty() || access.len() > 3 || !access.bytes().all(|b| matches!(b, b'r' | b'w' | b'm')) {
            return Err(invalid());
        }
        Ok(Self { kind, major: number(major)?, minor: number(minor)?, access })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn cdi_names_are_distinguished_from_paths() {
        for name in ["nvidia.com/gpu=0", "nvidia.com/gpu=GPU-1:0", "v.org/c_1=all"] {
            assert_eq!(DeviceRequest::cdi(name).unwrap().device_ids, [name]);
        }
        for path in ["/dev/fuse", "/dev/a=b", "nvidia.com/gpu", "gpu=0", "a/b=", "a/b=../c", "/=x"] {
            assert_eq!(DeviceRequest::cdi(path), None, "{path}");
        }
    }
}
