//! Sets the AppArmor profile and the SELinux labels of the process.

use std::io;
use std::path::Path;

use oci_spec::runtime::Process;

use crate::error::{Error, Result};
use crate::procfs::Procfs;
use crate::rootfs::Rootfs;

/// Sets the profile and the label that the process gets at its next execve(2).
pub fn apply_on_exec(process: &Process) -> Result<()> {
    if let Some(profile) = process.apparmor_profile().as_ref().filter(|profile| !profile.is_empty()) {
        write_attribute("apparmor/exec", &format!("exec {profile}"))
            .map_err(Error::io("apply the AppArmor profile", profile))?;
    }
    if let Some(label) = process.selinux_label().as_ref().filter(|label| !label.is_empty()) {
        write_attribute("exec", label).map_err(Error::io("set SELinux label", label))?;
    }
    Ok(())
}

/// Sets the SELinux label of the keys that the process creates until its next execve(2).
pub fn set_key_label(label: &str) -> io::Result<()> {
    write_attribute("keycreate", label)
}

fn write_attribute(name: &str, value: &str) -> io::Result<()> {
    let root = Rootfs::open(Path::new("/")).map_err(io::Error::other)?;
    Procfs::open(&root)?.write(&format!("thread-self/attr/{name}"), value)
}
