//! Adapts the configuration of a container to its pod sandbox.

use std::collections::BTreeMap;
use std::path::PathBuf;

use model::shim::{LogConfig, LogDriver};
use oci_spec::runtime::{LinuxHugepageLimitBuilder, LinuxNamespaceType, LinuxResources, Spec};

use super::HostInfo;
use crate::Result;
use crate::record::PodMember;

/// Replaces the container's own network, IPC and UTS namespaces with the files that `namespace` returns for their
/// names, and adds the limits that only `member` has.
///
/// # Errors
/// Fails if a limit cannot be expressed.
pub fn join(config: &mut Spec, member: &PodMember, host: &HostInfo, namespace: impl Fn(&str) -> PathBuf) -> Result<()> {
    // The sandbox has set it, and a container may have changed it since.
    config.set_hostname(None);
    let Some(linux) = config.linux_mut() else { return Ok(()) };

    for own in linux.namespaces_mut().iter_mut().flatten() {
        let name = match own.typ() {
            LinuxNamespaceType::Network => "net",
            LinuxNamespaceType::Ipc => "ipc",
            LinuxNamespaceType::Uts => "uts",
            _ => continue,
        };
        own.set_path(Some(namespace(name)));
    }

    let Some(resources) = linux.resources_mut() else { return Ok(()) };
    set_cgroup_files(resources, &member.cgroup_files, host);

    // The kubelet sends a limit for each page size, even to a node that cannot enforce one.
    if host.controllers.contains("hugetlb") {
        let limit = |(size, bytes): (&String, &u64)| {
            LinuxHugepageLimitBuilder::default()
                .page_size(size)
                .limit(i64::try_from(*bytes).unwrap_or(i64::MAX))
                .build()
        };
        resources.set_hugepage_limits(Some(member.hugepages.iter().map(limit).collect::<std::result::Result<_, _>>()?));
    }
    Ok(())
}

/// Adds values for files of the cgroup. Leaves out the limit on swap, which the kubelet always sends, if the kernel
/// has no such file.
pub fn set_cgroup_files(resources: &mut LinuxResources, files: &BTreeMap<String, String>, host: &HostInfo) {
    let mut files = files.clone();
    files.retain(|name, _| host.swap_accounting || name != "memory.swap.max");
    if !files.is_empty() {
        resources.set_unified(Some(files.into_iter().collect()));
    }
}

/// Returns the shim's log configuration. The kubelet rotates the file.
pub fn log_config(member: &PodMember) -> LogConfig {
    let driver = if member.log_path.is_some() { LogDriver::Cri } else { LogDriver::None };
    LogConfig { driver, ..LogConfig::plain(member.log_path.clone().unwrap_or_default().into()) }
}
