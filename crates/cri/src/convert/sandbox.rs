//! Pod sandboxes. Pure.

use agent::pods::{PodName, Sandbox, SandboxSpec};
use k8s_cri::v1 as wire;
use model::{DnsConfig, NamespaceMode};
use serde::{Deserialize, Serialize};
use serde_json::{Map, Value, json};

use super::non_empty;
use super::security::check_user_namespace;
use crate::status::{Result, invalid, required};

/// The fields that only a status repeats.
#[derive(Default, Serialize, Deserialize)]
#[serde(default)]
struct Description {
    pid_mode: i32,
}

/// Converts a request to the spec of a sandbox and its DNS settings.
pub fn spec(request: wire::RunPodSandboxRequest) -> Result<(SandboxSpec, Option<DnsConfig>)> {
    let config = required("sandbox config", request.config)?;
    let network_capabilities = network_capabilities(&config)?;
    let wire::PodSandboxMetadata { name, uid, namespace, attempt } = required("sandbox metadata", config.metadata)?;

    let linux = config.linux.unwrap_or_default();
    let security = linux.security_context.unwrap_or_default();
    let namespaces = security.namespace_options.unwrap_or_default();
    check_user_namespace(&namespaces)?;

    let spec = SandboxSpec {
        pod: PodName { namespace, name, uid, attempt },
        hostname: non_empty(config.hostname),
        network: shared_mode("network namespace mode", namespaces.network)?,
        ipc: shared_mode("IPC namespace mode", namespaces.ipc)?,
        sysctls: linux.sysctls.into_iter().collect(),
        cgroup_parent: non_empty(linux.cgroup_parent),
        runtime: non_empty(request.runtime_handler),
        allows_privileged: security.privileged,
        log_directory: non_empty(config.log_directory),
        labels: config.labels.into_iter().collect(),
        annotations: config.annotations.into_iter().collect(),
        network_capabilities,
        description: json!(Description { pid_mode: namespaces.pid }),
    };
    Ok((spec, config.dns_config.map(dns).transpose()?))
}

fn shared_mode(field: &'static str, number: i32) -> Result<NamespaceMode> {
    match wire::NamespaceMode::try_from(number) {
        Ok(wire::NamespaceMode::Pod) => Ok(NamespaceMode::Private),
        Ok(wire::NamespaceMode::Node) => Ok(NamespaceMode::Host),
        _ => Err(invalid(field, number, "expected POD or NODE")),
    }
}

fn dns(config: wire::DnsConfig) -> Result<DnsConfig> {
    let server = |text: &String| text.parse().map_err(|_| invalid("DNS server", text, "expected an IP address"));
    let servers = config.servers.iter().map(server).collect::<Result<_>>()?;
    Ok(DnsConfig { servers, search: config.searches, options: config.options })
}

/// Returns the values for the capabilities in CNI's conventions, and the annotations that containerd passes too.
fn network_capabilities(config: &wire::PodSandboxConfig) -> Result<Map<String, Value>> {
    let mut values = Map::new();
    values.insert("io.kubernetes.cri.pod-annotations".into(), json!(config.annotations));

    let published = config.port_mappings.iter().filter(|mapping| mapping.host_port != 0);
    let ports = published.map(port_mapping).collect::<Result<Vec<_>>>()?;
    if !ports.is_empty() {
        values.insert("portMappings".into(), ports.into());
    }

    for direction in ["ingress", "egress"] {
        if let Some(text) = config.annotations.get(&format!("kubernetes.io/{direction}-bandwidth")) {
            let bandwidth = values.entry("bandwidth").or_insert(json!({}));
            bandwidth[format!("{direction}Rate")] = bits_per_second(text)?.into();
            bandwidth[format!("{direction}Burst")] = u32::MAX.into();
        }
    }

    if let Some(dns) = &config.dns_config {
        values.insert("dns".into(), json!({"servers": dns.servers, "searches": dns.searches, "options": dns.options}));
    }
    if let Some(parent) = config.linux.as_ref().and_then(|linux| non_empty(linux.cgroup_parent.clone())) {
        values.insert("cgroupPath".into(), parent.into());
    }
    Ok(values)
}

fn port_mapping(mapping: &wire::PortMapping) -> Result<Value> {
    let port = |number: i32| u16::try_from(number).map_err(|_| invalid("port", number, "expected 1 to 65535"));
    Ok(json!({
        "hostPort": port(mapping.host_port)?,
        "containerPort": port(mapping.container_port)?,
        "protocol": mapping.protocol().as_str_name().to_lowercase(),
        "hostIP": mapping.host_ip,
    }))
}

fn bits_per_second(text: &str) -> Result<u64> {
    let bits = kube::Quantity::parse(text.trim()).and_then(|thousandths| u64::try_from(thousandths.0 / 1000).ok());
    bits.ok_or_else(|| invalid("bandwidth annotation", text, "expected bits per second, such as 10M"))
}

/// Returns the state of a sandbox.
pub fn state(sandbox: &Sandbox) -> wire::PodSandboxState {
    if sandbox.is_ready() { wire::PodSandboxState::SandboxReady } else { wire::PodSandboxState::SandboxNotready }
}

/// Returns the row of a sandbox in a list.
pub fn summary(sandbox: &Sandbox) -> wire::PodSandbox {
    let spec = &sandbox.record.spec;
    let PodName { namespace, name, uid, attempt } = spec.pod.clone();

    wire::PodSandbox {
        id: sandbox.record.id.to_string(),
        metadata: Some(wire::PodSandboxMetadata { name, uid, namespace, attempt }),
        state: state(sandbox).into(),
        created_at: sandbox.record.created_at,
        labels: spec.labels.clone().into_iter().collect(),
        annotations: spec.annotations.clone().into_iter().collect(),
        runtime_handler: spec.runtime.clone().unwrap_or_default(),
    }
}

/// Returns the status of a sandbox.
pub fn status(sandbox: &Sandbox) -> wire::PodSandboxStatus {
    let spec = &sandbox.record.spec;
    let mode = |mode| if mode == NamespaceMode::Host { wire::NamespaceMode::Node } else { wire::NamespaceMode::Pod };
    let options = wire::NamespaceOption {
        network: mode(spec.network).into(),
        ipc: mode(spec.ipc).into(),
        pid: Description::deserialize(&spec.description).unwrap_or_default().pid_mode,
        ..Default::default()
    };

    let mut addresses = sandbox.addresses().into_iter().map(|address| address.to_string());
    let network = wire::PodSandboxNetworkStatus {
        ip: addresses.next().unwrap_or_default(),
        additional_ips: addresses.map(|ip| wire::PodIp { ip }).collect(),
    };

    let wire::PodSandbox { id, metadata, state, created_at, labels, annotations, runtime_handler } = summary(sandbox);
    wire::PodSandboxStatus {
        id,
        metadata,
        state,
        created_at,
        network: Some(network),
        linux: Some(wire::LinuxPodSandboxStatus { namespaces: Some(wire::Namespace { options: Some(options) }) }),
        labels,
        annotations,
        runtime_handler,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn plugins_get_published_ports_and_bandwidth() {
        let mapping =
            |host_port| wire::PortMapping { protocol: 1, container_port: 53, host_port, host_ip: String::new() };
        let mut config = wire::PodSandboxConfig {
            port_mappings: vec![mapping(0), mapping(5353)],
            annotations: [("kubernetes.io/egress-bandwidth".into(), "1.5M".into())].into(),
            ..Default::default()
        };

        let values = network_capabilities(&config).unwrap();
        assert_eq!(
            values["portMappings"],
            json!([{"hostPort": 5353, "containerPort": 53, "protocol": "udp", "hostIP": ""}])
        );
        assert_eq!(values["bandwidth"], json!({"egressRate": 1_500_000, "egressBurst": u32::MAX}));

        config.port_mappings.push(mapping(70_000));
        assert_eq!(network_capabilities(&config).unwrap_err().code(), tonic::Code::InvalidArgument);
    }
}
