//! The `GetNode` RPC, which describes the node.

use std::path::PathBuf;

use api::node as wire;
use model::ContainerPhase;
use tonic::Status;

use super::{NodeService, blocking};
use crate::bundle::HostInfo;
use crate::executor::cdi;

pub async fn get_node(service: &NodeService, _: wire::GetNodeRequest) -> Result<wire::GetNodeResponse, Status> {
    let parts = &service.parts;
    let mut containers = service.visible().containers();
    containers.retain(|view| !view.is_hidden);
    let store = parts.node.images.clone();
    let visible = service.image_access.visible();
    let images = blocking("listing images", move || Ok(visible.among(store.list()?).len())).await?;
    let directories = parts.node.host.cdi.clone();
    let devices = blocking("listing CDI devices", move || Ok(cdi::registry(&directories).all_devices())).await?;

    let runtime = |(name, path): (&String, &PathBuf)| (name.clone(), path.display().to_string());
    let default = model::LogConfig::default().with_defaults(&parts.node.default_log);
    let count = |count: usize| u32::try_from(count).unwrap_or(u32::MAX);
    let proxy_ports = parts.node.networks.assignments().proxy_ports;
    let data_dir = sys::path::absolute(&parts.data_dir).unwrap_or_else(|_| parts.data_dir.clone());

    let mut config_warnings = parts.node.config_warnings.lock().clone();
    config_warnings.extend(parts.node.listener_warnings.lock().values().cloned());
    config_warnings.extend(parts.node.volumes.plugin_warnings());
    config_warnings.extend(crate::runtimes::warnings(&parts.node.host.runtimes.read()));
    config_warnings.extend(crate::executor::host::memory_warning(&parts.node.host).map(str::to_owned));
    config_warnings
        .extend(parts.node.conditions.borrow().safe_mode.then(|| model::NodeConditions::SAFE_MODE.to_owned()));

    Ok(wire::GetNodeResponse {
        id: parts.id.get().to_string(),
        local_id: parts.id.local.to_string(),
        description: Some(parts.node.description.borrow().clone().into()),
        data_dir: data_dir.display().to_string(),
        containers_running: count(containers.iter().filter(|view| view.is_up()).count()),
        containers_total: count(containers.len()),
        images: count(images),
        containers_paused: count(containers.iter().filter(|view| view.status.phase == ContainerPhase::Paused).count()),
        address_pools: parts.node.networks.config().pools.iter().copied().map(Into::into).collect(),
        proxy_ports: vec![proxy_ports.http.into(), proxy_ports.https.into()],
        kernel_version: rustix::system::uname().release().to_string_lossy().into_owned(),
        operating_system: std::fs::read_to_string("/etc/os-release").map(|text| pretty_name(&text)).unwrap_or_default(),
        security_options: security_options(&parts.node.host),
        logging_driver: default.driver.name().into(),
        runtimes: parts.node.host.runtimes.read().iter().map(runtime).collect(),
        config_warnings,
        open_files: count(std::fs::read_dir("/proc/self/fd").map_or(0, Iterator::count)),
        running_tasks: count(tokio::runtime::Handle::current().metrics().num_alive_tasks()),
        cdi_dirs: parts.node.host.cdi.iter().map(|dir| dir.display().to_string()).collect(),
        cdi_devices: devices.into_iter().collect(),
        cgroup_driver: cgroup::features::driver().into(),
        cgroup_version: if parts.node.host.unified_cgroups { "2" } else { "1" }.into(),
    })
}

/// Returns the default security options for containers, in the format of `docker info`.
fn security_options(host: &HostInfo) -> Vec<String> {
    let options = [
        (host.default_profile, "name=apparmor"),
        (true, "name=seccomp,profile=builtin"),
        (host.selinux, "name=selinux"),
        (host.rootless.is_some(), "name=rootless"),
        (host.unified_cgroups, "name=cgroupns"),
        (host.users.is_some(), "name=userns"),
    ];
    options.into_iter().filter(|(active, _)| *active).map(|(_, name)| name.to_owned()).collect()
}

/// Extracts the distribution's name from the contents of os-release(5).
fn pretty_name(text: &str) -> String {
    let name = text.lines().find_map(|line| line.strip_prefix("PRETTY_NAME="));
    name.unwrap_or_default().trim_matches(['"', '\'']).to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn pretty_name_is_parsed_from_os_release() {
        assert_eq!(pretty_name("ID=debian\nPRETTY_NAME=\"Debian GNU/Linux 12\"\n"), "Debian GNU/Linux 12");
        assert_eq!(pretty_name(""), "");
    }
}
