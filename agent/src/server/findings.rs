//! The part of the `Preflight` RPC that checks each setting of a service against this node, as creating its container
//! would.

use api::node::SettingFinding;
use cgroup::reservation;
use model::{ContainerSpec, LogError, MountSource, ServiceSpec, Setting};
use tonic::Status;

use super::{NodeService, blocking};
use crate::Error;
use crate::bundle::{Discarded, EffectiveSpec};
use crate::paths::Paths;

/// Returns the settings that are invalid or have no effect.
pub async fn of_services(node: &NodeService, specs: &[ServiceSpec]) -> Result<Vec<SettingFinding>, Status> {
    let mut findings = Vec::new();
    for spec in specs {
        let error = first_error(node, spec).await?;
        let warnings = spec.containers().flat_map(|it| discarded(it, node.containers().host())).map(|discarded| {
            let Discarded { key, value, reason } = discarded;
            SettingFinding { setting: key.name().into(), value, reason, ..SettingFinding::default() }
        });
        findings.extend(warnings.chain(error).map(|finding| of_service(spec, finding)));
    }
    Ok(findings)
}

/// Attributes a finding to the service that declares `spec`.
pub fn of_service(spec: &ServiceSpec, finding: SettingFinding) -> SettingFinding {
    SettingFinding { service: spec.owner().to_owned(), ..finding }
}

async fn first_error(node: &NodeService, spec: &ServiceSpec) -> Result<Option<SettingFinding>, Status> {
    let containers = Vec::from_iter(spec.containers().cloned());
    let paths = node.containers().paths().clone();
    let check = move || Ok(containers.iter().find_map(|container| missing_bind_source(&paths, container)));
    if let Some(missing) = blocking("checking bind mounts", check).await? {
        return Ok(Some(missing));
    }
    Ok(node.containers().check_service(spec).await.err().map(|error| invalid_setting(&error)))
}

fn discarded(spec: &ContainerSpec, host: &crate::bundle::HostInfo) -> Vec<Discarded> {
    let EffectiveSpec { spec, mut discarded } = EffectiveSpec::new(spec, host);
    let ignored = reservation::warning(spec.resources.reservations.memory);
    discarded.extend(ignored.map(|reason| Discarded { key: Setting::MemoryReservation, value: String::new(), reason }));
    for mount in spec.mounts.iter().filter(|_| !crate::mounts::has_selinux()) {
        if matches!(mount.source, MountSource::Bind { relabel: Some(_), .. }) {
            let reason = "SELinux is not active on this node".into();
            discarded.push(Discarded { key: Setting::Relabel, value: mount.target.clone(), reason });
        }
    }
    discarded
}

/// Describes an invalid setting. `value` identifies the entry if the setting is a list.
pub fn error_finding(setting: Setting, value: &str, reason: String) -> SettingFinding {
    SettingFinding {
        setting: setting.name().into(),
        value: value.into(),
        reason,
        is_error: true,
        service: String::new(),
    }
}

fn invalid_setting(error: &Error) -> SettingFinding {
    let (setting, value) = match error {
        Error::Spec { key, value, .. } => (*key, value.as_str()),
        Error::Setting(invalid) => (invalid.setting, invalid.value.as_str()),
        Error::NameInUse { .. } => (Setting::ContainerName, ""),
        Error::Volume { name, .. } => (Setting::Volume, name.as_str()),
        Error::UncopiedVolume(_) => (Setting::VolumeTarget, ""),
        Error::OomScore { .. } => (Setting::OomScoreAdj, ""),
        Error::Log(LogError::Option { option, .. } | LogError::Value { option, .. }) => {
            (Setting::LogOption, option.as_str())
        }
        _ => return SettingFinding { reason: error.to_string(), is_error: true, ..SettingFinding::default() },
    };
    error_finding(setting, value, error.to_string())
}

/// Returns the first bind source that must exist and does not. Blocks.
fn missing_bind_source(paths: &Paths, spec: &ContainerSpec) -> Option<SettingFinding> {
    spec.mounts.iter().find_map(|mount| {
        let MountSource::Bind { path, create: false, .. } = &mount.source else { return None };
        let reason = match crate::docker_files::bind_source(paths, path).try_exists() {
            Ok(true) => return None,
            _ if model::api_socket::is_source(path) => return None,
            Ok(false) => format!("bind source path does not exist: {path}"),
            Err(error) => format!("cannot access bind source path {path}: {error}"),
        };
        Some(error_finding(Setting::BindSource, path, reason))
    })
}
