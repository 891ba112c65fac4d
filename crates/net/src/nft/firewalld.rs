//! Asks firewalld to forward the node's traffic, because other programs cannot add rules to its table.
//!
//! The binding is not permanent. firewalld keeps it across a reload, and the drift check repeats it after a restart.

use std::os::unix::fs::MetadataExt;
use std::process::{Command, Stdio};

use crate::Error;

/// The name of firewalld's nftables table.
pub(super) const TABLE: &str = "firewalld";

/// The table that denies new connections while firewalld reloads its rules.
pub(super) const RELOAD_TABLE: &str = "firewalld_policy_drop";

/// A change to the interfaces of the zone `trusted`.
#[derive(Debug, Clone, Copy)]
pub(super) enum Binding {
    Add,
    Remove,
}

/// Changes the zone of `interfaces`, in which a final `+` matches any rest.
///
/// Does nothing in another network namespace than the init process's, which is the one that the system's firewalld
/// manages.
pub(super) fn bind(change: Binding, interfaces: &[String]) -> Result<(), Error> {
    let namespace = |path| std::fs::metadata(path).map(|it| it.ino()).ok();
    if interfaces.is_empty() || namespace("/proc/1/ns/net") != namespace("/proc/thread-self/ns/net") {
        return Ok(());
    }

    let flag = match change {
        Binding::Add => "--add-interface",
        Binding::Remove => "--remove-interface",
    };
    let mut arguments = vec!["--zone=trusted".to_owned()];
    arguments.extend(interfaces.iter().map(|name| format!("{flag}={name}")));

    let reason = match Command::new("firewall-cmd").args(&arguments).stdin(Stdio::null()).output() {
        Ok(output) if output.status.success() => return Ok(()),
        Ok(output) => format!("{}: {}", output.status, String::from_utf8_lossy(&output.stderr).trim()),
        Err(error) => error.to_string(),
    };
    Err(Error::Firewalld { arguments: arguments.join(" "), reason })
}
