//! Converts the options of BuildKit's Dockerfile frontend to a [`BuildStart`]. Pure.
//!
//! Source: `frontend/dockerui/config.go` in BuildKit.

use std::fmt::Display;
use std::net::{IpAddr, Ipv4Addr};
use std::str::FromStr;

use api::image::BuildStart;
use docker_types::parse;
use model::{ContainerSpec, HostAddress, Limits, Resources};
use oci::manifest::Platform;

use super::proto::{Attrs, SolveRequest};
use crate::client::{Error, Result};

/// buildx replaces `host-gateway` with an address that the worker announces, but the node needs the keyword to grant
/// access to the host. So the worker announces the dummy address of RFC 7600, which is then translated back.
pub const HOST_GATEWAY: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 0, 8));

/// Returns the value of `key`, unless it is missing or empty.
pub fn text<'a>(attrs: &'a Attrs, key: &str) -> Option<&'a str> {
    attrs.get(key).map(String::as_str).filter(|value| !value.is_empty())
}

/// Parses a comma-separated list.
pub fn list<T, E: Display>(attrs: &Attrs, key: &str, parse: impl Fn(&str) -> Result<T, E>) -> Result<Vec<T>> {
    let items = text(attrs, key).into_iter().flat_map(|items| items.split(','));
    items.map(|item| parse(item).map_err(|error| invalid(key, item, error))).collect()
}

/// Returns the options whose keys start with `prefix`, without the prefix.
pub fn with_prefix(attrs: &Attrs, prefix: &str) -> Attrs {
    attrs.iter().filter_map(|(key, value)| Some((key.strip_prefix(prefix)?.to_owned(), value.clone()))).collect()
}

fn number<T: FromStr>(attrs: &Attrs, key: &str) -> Result<Option<T>> {
    text(attrs, key).map(|value| value.parse().map_err(|_| invalid(key, value, "expected a number"))).transpose()
}

fn invalid(key: &str, value: &str, reason: impl Display) -> Error {
    Error::Input(format!("invalid {key} {value:?}: {reason}"))
}

/// Creates the error for a feature that Orca lacks.
pub fn unsupported(what: impl Display, instead: &str) -> Error {
    Error::Unsupported { what: what.to_string(), instead: instead.to_owned() }
}

/// Returns the settings of a build, without its inputs and outputs.
pub fn settings(request: &SolveRequest) -> Result<BuildStart> {
    check_supported(request)?;
    let attrs = &request.attrs;
    let owned = |key| text(attrs, key).map(str::to_owned);
    let is_allowed = |name: &str| request.entitlements.iter().any(|granted| granted == name);
    list(attrs, "platform", str::parse::<Platform>)?;

    let mut args = with_prefix(attrs, "build-arg:");
    args.extend(owned("hostname").map(|name| (crate::dockerfile::HOSTNAME.to_owned(), name)));
    Ok(BuildStart {
        target: owned("target").unwrap_or_default(),
        source_date_epoch: number(&args, "SOURCE_DATE_EPOCH")?,
        args,
        labels: with_prefix(attrs, "label:"),
        no_cache: attrs.get("no-cache").is_some_and(String::is_empty),
        no_cache_filter: list(attrs, "no-cache", String::from_str)?,
        platform: owned("platform"),
        network: owned("force-network-mode").filter(|mode| mode != "sandbox"),
        container: Some(run_container(attrs)?.into()),
        pull: text(attrs, "image-resolve-mode") == Some("pull"),
        check: text(attrs, "requestid").is_some(),
        insecure: is_allowed("security.insecure"),
        host_network: is_allowed("network.host"),
        devices: is_allowed("device"),
        request_mounts: true,
        ..BuildStart::default()
    })
}

fn check_supported(request: &SolveRequest) -> Result<()> {
    let attrs = &request.attrs;
    let frontend = text(attrs, "source").filter(|_| request.frontend == "gateway.v0").unwrap_or(&request.frontend);
    if frontend != "dockerfile.v0" && !frontend.contains("docker/dockerfile") {
        return Err(unsupported(format!("the frontend {frontend:?}"), "use a Dockerfile"));
    }
    if let Some(call) = text(attrs, "requestid").filter(|call| *call != "frontend.lint") {
        return Err(unsupported(format!("the request {call}"), "use --call=build or --call=check"));
    }
    Ok(())
}

/// Returns a warning if the user has asked for attestations. buildx adds an `inline-only` one to every build.
pub fn attestation_warning(attrs: &Attrs) -> Option<String> {
    let is_wanted = |value: &String| !value.contains("inline-only=true") && !value.contains("disabled=true");
    with_prefix(attrs, "attest:").values().any(is_wanted).then(|| "Orca does not generate attestations".to_owned())
}

/// Returns the container settings shared by all `RUN` instructions.
fn run_container(attrs: &Attrs) -> Result<ContainerSpec> {
    let owned = |key| text(attrs, key).map(str::to_owned);
    let limits = Limits {
        memory: number(attrs, "memory")?,
        memory_swap: number(attrs, "memswap")?,
        cpu_shares: number(attrs, "cpushares")?,
        cpu_period: number(attrs, "cpuperiod")?,
        cpu_quota: number(attrs, "cpuquota")?,
        cpuset: owned("cpusetcpus"),
        cpuset_mems: owned("cpusetmems"),
        ..Limits::default()
    };

    let mut extra_hosts = list(attrs, "add-hosts", parse::extra_host)?;
    for host in extra_hosts.iter_mut().filter(|host| host.address == HostAddress::Ip(HOST_GATEWAY)) {
        host.address = HostAddress::HostGateway;
    }

    Ok(ContainerSpec {
        extra_hosts,
        shm_size: number(attrs, "shm-size")?,
        ulimits: list(attrs, "ulimit", parse::ulimit)?.into_iter().collect(),
        cgroup_parent: owned("cgroup-parent"),
        resources: Resources { limits, ..Resources::default() },
        ..ContainerSpec::default()
    })
}
