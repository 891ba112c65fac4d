//! Restricts the devices that a container may use. Later rules override earlier ones, and the default is to deny.

mod bpf;
mod filter;
mod list;
mod rule;

use oci_spec::runtime::LinuxDeviceCgroup;
use rustix::thread::{CapabilitySet, capabilities};

use crate::Cgroup;
use crate::error::Result;

impl Cgroup {
    /// Replaces the device rules with `rules`, followed by those for the standard devices. A device that both the old
    /// and the new rules list stays usable throughout.
    ///
    /// Does nothing for an ordinary user or in a user namespace, where the kernel permits neither device rules nor new
    /// device nodes.
    ///
    /// # Errors
    /// Fails if a rule is invalid or the kernel rejects it.
    pub fn set_devices(&self, rules: &[LinuxDeviceCgroup]) -> Result<()> {
        let is_ordinary_user = !rustix::process::geteuid().is_root()
            && capabilities(None).is_ok_and(|sets| !sets.effective.contains(CapabilitySet::SYS_ADMIN));
        if self.is_none() || is_ordinary_user || !sys::userns::is_initial() {
            return Ok(());
        }

        let policy = rule::Policy::new(rules)?;
        let dir = self.require("devices", "restrict devices")?;
        if self.unified { bpf::apply(&dir, &policy) } else { list::apply(&dir, &policy) }
    }
}
