//! What a kubelet asks for in a pod sandbox, and the rules for it. Pure.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::path::Path;

use model::{
    ContainerSpec, DnsConfig, HealthTest, Healthcheck, IpcMode, LogConfig, LogDriver, NamespaceMode, NetworkMode,
    SystemdMode, UsernsMode,
};
use serde::{Deserialize, Serialize};

use super::error::{Error, Result};

/// The identity of a sandbox, which is unique on the node.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PodName {
    pub namespace: String,
    pub name: String,
    pub uid: String,
    /// The number of earlier sandboxes of this pod.
    pub attempt: u32,
}

/// The settings that the containers of a pod share.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct SandboxSpec {
    pub pod: PodName,
    /// `None` selects the host's name.
    pub hostname: Option<String>,
    /// The network namespace. The UTS namespace has the same mode.
    pub network: NamespaceMode,
    pub ipc: NamespaceMode,
    pub sysctls: BTreeMap<String, String>,
    /// The path of the pod's cgroup, which the kubelet manages.
    pub cgroup_parent: Option<String>,
    /// The name of the OCI runtime. `None` selects the built-in one.
    pub runtime: Option<String>,
    /// Whether the pod may have privileged containers.
    pub allows_privileged: bool,
    /// The directory against which the log paths of containers are resolved.
    pub log_directory: Option<String>,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
    /// The values for the CNI plugins that declare the capability of the same name, such as `portMappings`.
    pub network_capabilities: serde_json::Map<String, serde_json::Value>,
    /// What the front end wants to get back.
    pub description: serde_json::Value,
}

impl SandboxSpec {
    /// Checks what the rules for containers do not cover.
    pub(super) fn check(&self) -> Result<()> {
        let PodName { namespace, name, uid, .. } = &self.pod;
        if name.is_empty() {
            return Err(Error::invalid("pod name", name, "a sandbox needs a name"));
        }
        // These separate the arguments of a CNI plugin.
        if let Some(text) = [namespace, name, uid].into_iter().find(|text| text.contains([';', '=', '\0'])) {
            return Err(Error::invalid("pod metadata", text, "it must not contain ; or ="));
        }

        if let Some(path) = self.log_directory.as_ref().filter(|path| !Path::new(path).is_absolute()) {
            return Err(Error::invalid("log directory", path, "expected an absolute path"));
        }
        if self.network == NamespaceMode::Host && self.sysctls.contains_key("kernel.domainname") {
            return Err(Error::invalid("sysctl", "kernel.domainname", "it would change the host's setting"));
        }
        Ok(())
    }

    /// Gives a container the settings that its pod decides, and returns its network mode. `uses_slices` says whether
    /// systemd manages the node's cgroups.
    pub(super) fn apply(&self, spec: &mut ContainerSpec, uses_slices: bool) -> NetworkMode {
        spec.uts = self.network;
        spec.hostname = self.hostname.clone().filter(|_| self.network == NamespaceMode::Private);
        spec.ipc = if self.ipc == NamespaceMode::Host { IpcMode::Host } else { IpcMode::Private };
        spec.runtime.clone_from(&self.runtime);

        // The kubelet names a slice by its path, and the node by its unit.
        let slice =
            |path: &str| path.rsplit('/').next().filter(|name| cgroup::slice::is_slice(name)).map(str::to_owned);
        let parent = self.cgroup_parent.as_deref();
        spec.cgroup_parent = parent.filter(|_| uses_slices).and_then(slice).or(parent.map(str::to_owned));

        if self.network == NamespaceMode::Host { NetworkMode::Host } else { NetworkMode::None }
    }

    /// Returns the pod's `/etc/hosts`, for a client that does not mount one as the kubelet does.
    pub(super) fn hosts(&self, hostname: &str, addresses: &[IpAddr]) -> String {
        let spec = ContainerSpec { sysctls: self.sysctls.clone(), ..ContainerSpec::default() };
        crate::mounts::hosts_file::generate(&spec, hostname, addresses, &[], true)
    }
}

/// Returns the spec that a pod's container starts from. The kubelet does the health checks and keeps the logs, and the
/// sandbox's namespaces belong to the host's user namespace.
pub fn base_container() -> ContainerSpec {
    ContainerSpec {
        healthcheck: Some(Healthcheck { test: Some(HealthTest::Disabled), ..Healthcheck::default() }),
        log: LogConfig { driver: LogDriver::None, ..LogConfig::default() },
        systemd: SystemdMode::Never,
        userns: UsernsMode::Host,
        ..ContainerSpec::default()
    }
}

/// Returns a `resolv.conf` with exactly these settings.
///
/// # Errors
/// Fails if a domain or an option would be read as several.
pub(super) fn resolv_conf(dns: &DnsConfig) -> Result<String> {
    if let Some(word) = dns.search.iter().chain(&dns.options).find(|word| word.contains(char::is_whitespace)) {
        return Err(Error::invalid("DNS setting", word, "it must not contain white space"));
    }

    let line = |key: &str, words: &[String]| (!words.is_empty()).then(|| format!("{key} {}\n", words.join(" ")));
    let servers = dns.servers.iter().map(|server| format!("nameserver {server}\n"));
    Ok(line("search", &dns.search).into_iter().chain(servers).chain(line("options", &dns.options)).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sandbox() -> SandboxSpec {
        SandboxSpec { pod: PodName { name: "web".into(), ..PodName::default() }, ..SandboxSpec::default() }
    }

    #[test]
    fn slice_is_named_by_its_unit_only_under_systemd() {
        let path = "/kubepods.slice/kubepods-pod1.slice";
        let parent = |path: &str, uses_slices| {
            let mut spec = ContainerSpec::default();
            SandboxSpec { cgroup_parent: Some(path.into()), ..sandbox() }.apply(&mut spec, uses_slices);
            spec.cgroup_parent.unwrap()
        };

        assert_eq!(parent(path, true), "kubepods-pod1.slice");
        assert_eq!(parent(path, false), path);
        assert_eq!(parent("/kubepods/pod1", true), "/kubepods/pod1");
    }

    #[test]
    fn host_network_brings_the_hosts_name() {
        let mut spec = ContainerSpec::default();
        let on_host = SandboxSpec { network: NamespaceMode::Host, hostname: Some("web".into()), ..sandbox() };

        assert_eq!(on_host.apply(&mut spec, false), NetworkMode::Host);
        assert_eq!(spec.uts, NamespaceMode::Host);
        assert_eq!(spec.hostname, None);
    }

    #[test]
    fn metadata_cannot_add_arguments_for_a_plugin() {
        let mut spec = sandbox();
        spec.check().unwrap();

        spec.pod.namespace = "a;IP=10.0.0.1".into();
        assert!(matches!(spec.check(), Err(Error::Invalid { field: "pod metadata", .. })));
    }

    #[test]
    fn dns_settings_cannot_add_lines() {
        let servers = vec!["10.96.0.10".parse().unwrap()];
        let mut dns = DnsConfig { servers, search: vec!["a".into(), "b".into()], options: vec!["ndots:5".into()] };
        assert_eq!(resolv_conf(&dns).unwrap(), "search a b\nnameserver 10.96.0.10\noptions ndots:5\n");

        dns.search.push("c\nnameserver 192.0.2.1".into());
        assert!(resolv_conf(&dns).is_err());
    }
}
