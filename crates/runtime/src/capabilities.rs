//! Reduces the capability sets of the process (capabilities(7)).

use oci_spec::runtime::{Capabilities, LinuxCapabilities};
use rustix::io::{Errno, Result};
use rustix::thread::{
    CapabilitySet, CapabilitySets, capabilities, clear_ambient_capability_set, configure_capability_in_ambient_set,
    remove_capability_from_bounding_set, set_capabilities,
};

/// Returns the capabilities in the caller's permitted set, which is the most that it can grant.
#[must_use]
pub fn permitted_capabilities() -> Capabilities {
    capabilities(None).map(|sets| from_kernel(sets.permitted)).unwrap_or_default()
}

/// Makes the permitted capabilities effective again after a change of user.
pub fn restore_effective() -> Result<()> {
    let sets = capabilities(None)?;
    set_capabilities(None, CapabilitySets { effective: sets.permitted, ..sets })
}

/// Replaces all five sets. A missing set is empty, so nothing is inherited from the caller (CVE-2022-29162).
pub fn limit_to(wanted: Option<&LinuxCapabilities>) -> Result<()> {
    let set = |field: fn(&LinuxCapabilities) -> &Option<Capabilities>| {
        wanted.and_then(|wanted| field(wanted).as_ref()).map_or(CapabilitySet::empty(), to_kernel)
    };
    limit_bounding_set(set(LinuxCapabilities::bounding))?;

    let sets = CapabilitySets {
        effective: set(LinuxCapabilities::effective),
        permitted: set(LinuxCapabilities::permitted),
        inheritable: set(LinuxCapabilities::inheritable),
    };
    set_capabilities(None, sets)?;

    // The kernel allows no others. Configurations from `runc spec` list them nevertheless.
    let ambient = set(LinuxCapabilities::ambient) & sets.permitted & sets.inheritable;
    clear_ambient_capability_set()?;
    ambient.iter().try_for_each(|capability| configure_capability_in_ambient_set(capability, true))
}

/// Counts up to the kernel's last capability, so that those which are newer than this code are dropped too.
fn limit_bounding_set(keep: CapabilitySet) -> Result<()> {
    let all = (0..u64::BITS).map(|number| CapabilitySet::from_bits_retain(1 << number));
    for capability in all.filter(|capability| !keep.contains(*capability)) {
        match remove_capability_from_bounding_set(capability) {
            Err(Errno::INVAL) => break,
            result => result?,
        }
    }
    Ok(())
}

fn to_kernel(set: &Capabilities) -> CapabilitySet {
    set.iter().filter_map(|capability| CapabilitySet::from_name(&capability.to_string())).collect()
}

fn from_kernel(set: CapabilitySet) -> Capabilities {
    set.iter_names().filter_map(|(name, _)| name.parse().ok()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_capability_has_the_same_name_in_both_libraries() {
        let all = CapabilitySet::from_bits_retain((1 << 41) - 1);
        assert_eq!(to_kernel(&from_kernel(all)), all);
    }
}
