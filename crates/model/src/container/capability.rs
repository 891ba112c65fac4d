//! Names of Linux capabilities.

use crate::{Setting, SettingError};

/// All capabilities in the kernel's order (`linux/capability.h`), without the `CAP_` prefix.
pub const ALL: [&str; 41] = [
    "CHOWN",
    "DAC_OVERRIDE",
    "DAC_READ_SEARCH",
    "FOWNER",
    "FSETID",
    "KILL",
    "SETGID",
    "SETUID",
    "SETPCAP",
    "LINUX_IMMUTABLE",
    "NET_BIND_SERVICE",
    "NET_BROADCAST",
    "NET_ADMIN",
    "NET_RAW",
    "IPC_LOCK",
    "IPC_OWNER",
    "SYS_MODULE",
    "SYS_RAWIO",
    "SYS_CHROOT",
    "SYS_PTRACE",
    "SYS_PACCT",
    "SYS_ADMIN",
    "SYS_BOOT",
    "SYS_NICE",
    "SYS_RESOURCE",
    "SYS_TIME",
    "SYS_TTY_CONFIG",
    "MKNOD",
    "LEASE",
    "AUDIT_WRITE",
    "AUDIT_CONTROL",
    "SETFCAP",
    "MAC_OVERRIDE",
    "MAC_ADMIN",
    "SYSLOG",
    "WAKE_ALARM",
    "BLOCK_SUSPEND",
    "AUDIT_READ",
    "PERFMON",
    "BPF",
    "CHECKPOINT_RESTORE",
];

/// Parses a capability name into an entry of [`ALL`], or the wildcard `"ALL"`.
///
/// # Errors
/// Fails if Linux has no such capability.
pub fn parse(text: &str) -> Result<&'static str, SettingError> {
    let bare = normalize(text);
    let known = ALL.into_iter().chain(["ALL"]).find(|known| *known == bare);
    known.ok_or_else(|| SettingError::new(Setting::Capability, format!("{text:.40}"), "unknown capability"))
}

/// Returns a capability name in upper case and without the `CAP_` prefix. The capability need not exist.
pub fn normalize(name: &str) -> String {
    let upper = name.to_ascii_uppercase();
    upper.strip_prefix("CAP_").unwrap_or(&upper).to_owned()
}
