//! Computes the Linux capabilities of a container.

use std::collections::BTreeSet;

use model::capability::{self, ALL};
use model::{ContainerSpec, Setting, SettingError};

use crate::Error;

/// Docker's default capabilities.
pub const DEFAULT: [&str; 14] = [
    "AUDIT_WRITE",
    "CHOWN",
    "DAC_OVERRIDE",
    "FOWNER",
    "FSETID",
    "KILL",
    "MKNOD",
    "NET_BIND_SERVICE",
    "NET_RAW",
    "SETFCAP",
    "SETGID",
    "SETPCAP",
    "SETUID",
    "SYS_CHROOT",
];

/// Returns the capability names in a bit mask such as `CapBnd` in `/proc/self/status`.
pub fn from_bits(bits: u64) -> BTreeSet<&'static str> {
    ALL.iter().enumerate().filter(|(bit, _)| bits >> bit & 1 == 1).map(|(_, name)| *name).collect()
}

/// Returns the capabilities of a container, without the `CAP_` prefix. `host` is the set that the daemon can grant.
///
/// # Errors
/// Returns [`Error::Setting`] if a capability is unknown or the daemon does not have it.
pub fn resolve(spec: &ContainerSpec, host: &BTreeSet<&'static str>) -> Result<BTreeSet<&'static str>, Error> {
    let add = parse_names(&spec.cap_add)?;
    let drop = parse_names(&spec.cap_drop)?;
    if spec.privileged {
        return Ok(host.clone());
    }

    let mut set: BTreeSet<&str> = match (add.contains("ALL"), drop.contains("ALL")) {
        (true, _) => host.clone(),
        (false, true) => BTreeSet::new(),
        (false, false) => DEFAULT.into_iter().filter(|name| host.contains(name)).collect(),
    };

    for name in add.iter().filter(|name| **name != "ALL") {
        if !host.contains(name) {
            let reason = "the daemon on this node does not have this capability";
            return Err(SettingError::new(Setting::Capability, name, reason).into());
        }
        set.insert(name);
    }

    // As in Docker, a capability that is both added and dropped is added, unless all are added.
    for name in drop.iter().filter(|name| add.contains("ALL") || !add.contains(*name)) {
        set.remove(name);
    }
    Ok(set)
}

fn parse_names(given: &[String]) -> Result<BTreeSet<&'static str>, SettingError> {
    given.iter().map(|text| capability::parse(text)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    fn spec(add: &[&str], drop: &[&str]) -> ContainerSpec {
        let list = |names: &[&str]| names.iter().map(ToString::to_string).collect();
        ContainerSpec { cap_add: list(add), cap_drop: list(drop), ..ContainerSpec::default() }
    }

    #[test]
    fn cap_add_and_cap_drop_adjust_default_set() {
        let host = from_bits(u64::MAX);
        let count = |add: &[&str], drop: &[&str]| resolve(&spec(add, drop), &host).unwrap().len();
        assert_eq!(count(&[], &[]), 14);
        assert_eq!(count(&["NET_ADMIN", "cap_sys_time"], &["CAP_MKNOD"]), 15);
        assert_eq!(count(&["ALL"], &["SYS_ADMIN"]), 40);
        assert_eq!(count(&["NET_BIND_SERVICE"], &["all"]), 1);
        assert_eq!(count(&["NET_ADMIN"], &["NET_ADMIN"]), 15);
        assert!(resolve(&spec(&["FLY"], &[]), &host).is_err());
        let bounded: BTreeSet<_> = host.into_iter().filter(|name| *name != "SYS_RESOURCE").collect();
        assert!(resolve(&spec(&["SYS_RESOURCE"], &[]), &bounded).is_err());
        assert_eq!(resolve(&spec(&["ALL"], &[]), &bounded).unwrap().len(), 40);
    }
}
