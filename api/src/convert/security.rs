//! Conversions for namespace modes and security options. The legacy `pid` and `ipc` fields can only express `private`
//! and `host`, so other modes are sent in `pid_mode` and `ipc_mode`, in Docker's syntax.

use model::{IpcMode, NamespaceMode, PidMode};

use super::{WireEnum, parse_field};
use crate::{Error, types};

/// Returns the value of the legacy `pid` wire field, which can only express `Host` and `Private`.
pub fn legacy_pid(mode: &PidMode) -> NamespaceMode {
    if *mode == PidMode::Host { NamespaceMode::Host } else { NamespaceMode::Private }
}

/// Returns the value of the legacy `ipc` wire field, which can only express `Host` and `Private`.
pub fn legacy_ipc(mode: &IpcMode) -> NamespaceMode {
    if *mode == IpcMode::Host { NamespaceMode::Host } else { NamespaceMode::Private }
}

/// Returns the value of the `pid_mode` field, which is empty if the legacy field can express the mode.
pub fn pid_text(mode: &PidMode) -> String {
    match mode {
        PidMode::Private | PidMode::Host => String::new(),
        PidMode::Container(_) => mode.to_string(),
    }
}

/// Returns the value of the `ipc_mode` field, which is empty if the legacy field can express the mode.
pub fn ipc_text(mode: &IpcMode) -> String {
    match mode {
        IpcMode::Private | IpcMode::Host => String::new(),
        IpcMode::None | IpcMode::Shareable | IpcMode::Container(_) => mode.to_string(),
    }
}

/// Decodes the PID mode from the legacy `pid` field and `pid_mode`.
pub fn decode_pid(old: i32, mode: String) -> Result<PidMode, Error> {
    match (NamespaceMode::from_number("container.pid", old)?, mode.as_str()) {
        (NamespaceMode::Host, "") => Ok(PidMode::Host),
        (NamespaceMode::Private, "") => Ok(PidMode::Private),
        _ => parse_field("container.pid_mode", mode),
    }
}

/// Decodes the IPC mode from the legacy `ipc` field and `ipc_mode`.
pub fn decode_ipc(old: i32, mode: String) -> Result<IpcMode, Error> {
    match (NamespaceMode::from_number("container.ipc", old)?, mode.as_str()) {
        (NamespaceMode::Host, "") => Ok(IpcMode::Host),
        (NamespaceMode::Private, "") => Ok(IpcMode::Private),
        _ => parse_field("container.ipc_mode", mode),
    }
}

impl From<model::SecurityOptions> for types::SecurityOptions {
    fn from(security: model::SecurityOptions) -> Self {
        let model::SecurityOptions {
            seccomp,
            no_new_privileges,
            apparmor,
            labels,
            systempaths_unconfined,
            writable_cgroups,
        } = security;
        let (seccomp, seccomp_profile) = match seccomp {
            model::SeccompProfile::Default => (types::SeccompProfile::Default, None),
            model::SeccompProfile::Unconfined => (types::SeccompProfile::Unconfined, None),
            model::SeccompProfile::Custom(profile) => (types::SeccompProfile::Default, Some(profile)),
        };
        Self {
            seccomp: seccomp.into(),
            no_new_privileges,
            seccomp_profile,
            apparmor,
            labels,
            systempaths_unconfined,
            writable_cgroups,
        }
    }
}

impl TryFrom<types::SecurityOptions> for model::SecurityOptions {
    type Error = Error;

    fn try_from(security: types::SecurityOptions) -> Result<Self, Error> {
        let types::SecurityOptions {
            seccomp,
            no_new_privileges,
            seccomp_profile,
            apparmor,
            labels,
            systempaths_unconfined,
            writable_cgroups,
        } = security;
        let known =
            types::SeccompProfile::try_from(seccomp).map_err(|_| Error::invalid("security.seccomp", seccomp))?;
        let seccomp = match (known, seccomp_profile) {
            (_, Some(profile)) => model::SeccompProfile::Custom(profile),
            (types::SeccompProfile::Default, None) => model::SeccompProfile::Default,
            (types::SeccompProfile::Unconfined, None) => model::SeccompProfile::Unconfined,
        };
        Ok(Self { seccomp, no_new_privileges, apparmor, labels, systempaths_unconfined, writable_cgroups })
    }
}
