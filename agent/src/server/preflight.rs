//! The `Preflight` RPC: a read-only check for problems that would prevent services from running on this node.

use std::collections::BTreeSet;
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::path::Path;
use std::time::Duration;

use api::node as wire;
use image::Store;
use model::{MountSource, NetworkMode, PortSpec, Protocol, ServiceSpec, Setting};
use tonic::Status;

use super::findings::{self, error_finding};
use super::{NodeService, blocking};
use crate::network::ports::try_bind;
use crate::proxy::{ProxySupervisor, listeners};

/// The ports that one service or container publishes on this node.
struct PublishedPorts {
    /// The name of the service or container.
    holder: String,
    ports: Vec<PortSpec>,
}

pub async fn preflight(
    service: &NodeService,
    request: wire::PreflightRequest,
) -> Result<wire::PreflightResponse, Status> {
    let specs =
        request.services.into_iter().map(TryInto::try_into).collect::<Result<Vec<ServiceSpec>, api::Error>>()?;
    let proxy = service.node().proxy.clone();
    let mut published = published(service);
    published.push(proxy_ports(&proxy, &specs));

    let standalone = service.containers().list().into_iter().filter(|view| view.is_up() && view.task.is_none());
    let assigned = service.node().networks.assignments();
    let others = Vec::from_iter(services_of_other_manager(&assigned, &specs));
    let standalone = Vec::from_iter(standalone.map(|view| view.name).chain(others.iter().map(|it| it.name.clone())));
    let publishes = specs.iter().any(|spec| !spec.ports.is_empty() || !spec.routes.is_empty());
    let mut warnings = warnings(&specs, service.node().networks.creation_warnings(publishes).await);

    let kept = crate::worker::KeptHosts::of(&assigned);
    let mut findings = Vec::new();
    for spec in specs.iter().filter(|spec| spec.belongs_to_node()) {
        let taken = super::shared_hosts::refusal(spec, &others, &kept);
        let taken = taken.or_else(|| super::shared_hosts::opened_path(spec, &specs, &others));
        findings.extend(taken.map(|reason| findings::of_service(spec, error_finding(Setting::Routes, "", reason))));
        findings.extend(taken_volume(spec, &others, &assigned));
    }

    warnings.extend(super::shared_hosts::warnings(&specs, &others));
    let mounts = specs.iter().flat_map(|spec| spec.mounts());
    warnings.extend(mounts.filter_map(|mount| crate::docker_files::mount_warning(service.containers().paths(), mount)));

    findings.extend(findings::of_services(service, &specs).await?);
    let store = service.node().images.clone();
    let check = move || {
        let mut problems = problems(&specs, &store, &published);
        problems.extend(route_problems(&specs, &proxy, &published, &standalone));
        Ok((problems, missing_files(&specs)))
    };

    let (problems, missing_files) = blocking("running preflight checks", check).await?;
    findings.extend(problems);
    warnings.extend(missing_files);
    Ok(wire::PreflightResponse { warnings, findings })
}

/// Returns the swarm's services if `specs` are a project, and the reverse. No manager checks one against the other.
fn services_of_other_manager<'a>(
    assigned: &'a model::Assignments,
    specs: &[ServiceSpec],
) -> impl Iterator<Item = &'a model::ServiceEndpoint> + use<'a> {
    let is_in_swarm = assigned.data_path_port.is_some();
    let is_project = specs.iter().any(ServiceSpec::belongs_to_node);
    assigned.endpoints.values().filter(move |it| is_in_swarm && crate::worker::is_of_project(it) != is_project)
}

/// Returns a finding if a stack with the project's name has a task here that writes to a volume of the service, or
/// waits to. Such a task would take the volume while the project's container is recreated.
fn taken_volume(
    spec: &ServiceSpec,
    swarm: &[&model::ServiceEndpoint],
    assigned: &model::Assignments,
) -> Option<wire::SettingFinding> {
    let name = &spec.stack.as_ref()?.stack;
    let namesakes = swarm.iter().filter(|service| service.stack.as_ref().is_some_and(|member| member.stack == *name));
    let tasks =
        namesakes.flat_map(|it| assigned.tasks.values().filter(|task| task.service == it.service && task.is_live()));
    let mut volumes = tasks.flat_map(|task| task.spec.mounts()).filter_map(model::Mount::exclusive_volume);
    let volume = volumes.find(|volume| spec.mounts().any(|own| own.exclusive_volume() == Some(volume)))?;

    let reason = format!(
        "stack {name} also writes to volume {volume}; remove it with `orca stack rm {name}`, or choose another name with -p"
    );
    Some(findings::of_service(spec, error_finding(Setting::Volume, volume, reason)))
}

fn published(service: &NodeService) -> Vec<PublishedPorts> {
    let services = service.node().networks.ports_by_service().into_iter();
    let services = services.map(|(holder, ports)| PublishedPorts { holder, ports });
    let assigned = service.node().networks.assignments();
    let running = service.containers().list().into_iter().filter(|view| view.is_up());
    let containers = running.filter(|view| view.task.is_none_or(|task| task.has_own_endpoint)).map(|view| {
        let owner = view.task.and_then(|task| assigned.endpoints.get(&task.service));
        PublishedPorts { holder: owner.map_or(view.name, |owner| owner.name.clone()), ports: view.ports }
    });
    services.chain(containers).collect()
}

/// Returns the ports that the proxy holds. If only the checked services have routes, the ports count as theirs, so that
/// one deploy can replace a route with a published port.
fn proxy_ports(proxy: &ProxySupervisor, specs: &[ServiceSpec]) -> PublishedPorts {
    let is_own = proxy.config().services.iter().all(|routed| specs.iter().any(|spec| spec.name == routed.name));
    let holder = specs.first().filter(|_| is_own).map_or("the HTTP proxy", |spec| &spec.name);
    PublishedPorts { holder: holder.to_owned(), ports: proxy.ports().into_iter().map(tcp_port).collect() }
}

fn tcp_port(number: u16) -> PortSpec {
    PortSpec {
        host_ip: None,
        published: Some(number),
        target: number,
        protocol: Protocol::Tcp,
        mode: model::PublishMode::Host,
        choose_from: None,
        name: None,
        snat: false,
    }
}

/// Returns a finding for each port of the proxy that a host process or one of the `standalone` containers uses. The
/// managers check the ports of services, which the same deploy may release.
fn route_problems(
    specs: &[ServiceSpec],
    proxy: &ProxySupervisor,
    published: &[PublishedPorts],
    standalone: &[String],
) -> Vec<wire::SettingFinding> {
    let Some(spec) = specs.iter().find(|spec| !spec.routes.is_empty()) else { return Vec::new() };
    if let Some(reason) = privileged_proxy_port(proxy) {
        return vec![findings::of_service(spec, error_finding(Setting::Routes, "", reason))];
    }

    let problem = |(port, flag): (u16, &str)| {
        let has_port = |it: &&PublishedPorts| it.ports.iter().any(|other| tcp_port(port).conflicts_with(other));
        // A concurrent deploy may be starting the proxy.
        let bind = || if proxy.ports().contains(&port) { Ok(()) } else { listeners::bind(port).map(drop) };
        let reason = match published.iter().find(has_port) {
            Some(it) if standalone.contains(&it.holder) => {
                format!("cannot listen on port {port}: container {} publishes it", it.holder)
            }
            Some(_) => return None,
            None => listeners::listen_error(port, &bind_with_retry(bind).err()?),
        };

        let reason = format!("the HTTP proxy {reason}; free the port, or choose another with {flag} of `swarm update`");
        Some(findings::of_service(spec, error_finding(Setting::Routes, "", reason)))
    };

    let ports = proxy.config().ports;
    [(ports.http, "--proxy-http-port"), (ports.https, "--proxy-https-port")].into_iter().filter_map(problem).collect()
}

/// Returns one message for both ports of the proxy, if the host reserves the lower one for root.
fn privileged_proxy_port(proxy: &ProxySupervisor) -> Option<String> {
    let ports = proxy.config().ports;
    let port = [ports.http, ports.https].into_iter().filter(|port| !proxy.ports().contains(port)).min()?;
    let remedy = net::netd::privileged_port_remedy(port, &listeners::bind(port).err()?)?;
    Some(format!(
        "the HTTP proxy cannot listen on port {port}: {remedy}. To choose higher ports, run `orca swarm update --proxy-http-port 8080 --proxy-https-port 8443`"
    ))
}

/// Returns warnings about conditions that do not prevent the services from running. The `network` warnings are included
/// only if a service is attached to a network.
fn warnings(specs: &[ServiceSpec], network: Vec<String>) -> Vec<String> {
    let mut found = Vec::new();
    if specs.iter().any(|spec| matches!(spec.network, NetworkMode::Networks(_))) {
        found.extend(network);
    }
    found
}

/// Returns the problems that prevent the services from running, without duplicates and in service order.
fn problems(specs: &[ServiceSpec], store: &Store, published: &[PublishedPorts]) -> Vec<wire::SettingFinding> {
    let (own, mut others): (Vec<_>, Vec<_>) =
        published.iter().partition(|published| specs.iter().any(|spec| spec.name == published.holder));
    let declare = |spec: &ServiceSpec| PublishedPorts { holder: spec.name.clone(), ports: spec.ports.clone() };
    let declared: Vec<PublishedPorts> = specs.iter().map(declare).collect();
    let mut seen = BTreeSet::new();
    let mut found = Vec::new();
    for (spec, declared) in specs.iter().zip(&declared) {
        let mounted = spec.mounts().filter_map(|mount| match &mount.source {
            MountSource::Image { image, .. } => Some((Setting::ImageMount, image)),
            _ => None,
        });
        let images = spec.containers().map(|container| (Setting::Image, &container.image)).chain(mounted);
        let missing =
            images.filter_map(|(setting, image)| Some(error_finding(setting, image, image_problem(image, store)?)));
        let ports = spec.ports.iter().filter_map(|port| {
            let reason = port_problem(port, &own, &others)?;
            Some(error_finding(Setting::PublishedPorts, &port.published?.to_string(), reason))
        });
        let new = missing.chain(ports).filter(|problem| seen.insert(problem.reason.clone()));
        found.extend(new.map(|problem| findings::of_service(spec, problem)));
        others.push(declared);
    }
    found
}

fn image_problem(image: &str, store: &Store) -> Option<String> {
    match store.get(image) {
        Ok(_) => None,
        Err(image::Error::NoSuchImage(name)) => Some(format!("No such image: {name}; pull, import or load it")),
        Err(error) => Some(error.to_string()),
    }
}

/// Warns about bind mount sources that look like files but do not exist. As in Docker, a directory is created in their
/// place, which is almost never intended.
fn missing_files(specs: &[ServiceSpec]) -> Vec<String> {
    // A name such as `conf.d` is a directory.
    let is_file = |path: &str| Path::new(path).extension().is_some_and(|extension| extension != "d");
    let binds = specs.iter().flat_map(|spec| spec.mounts().map(move |mount| (spec.key(), mount)));
    let files = binds.filter_map(|(service, mount)| match &mount.source {
        MountSource::Bind { path, create: true, .. } if is_file(path) => Some((service, path, &mount.target)),
        _ => None,
    });
    let files = files.filter(|(_, path, target)| is_file(target) && !model::api_socket::is_source(path));
    let missing = files.filter(|(_, path, _)| Path::new(path).try_exists().is_ok_and(|is_there| !is_there));
    let messages = missing.map(|(service, path, _)| {
        format!(
            "service {service}: {path} does not exist and will be created as a directory; if it should be a file, remove that directory, create the file, and bring the service up again"
        )
    });
    messages.collect()
}

/// Returns why `port` cannot be published, if there is a conflict. A port that one of the checked services already
/// publishes is not a conflict.
fn port_problem(port: &PortSpec, own: &[&PublishedPorts], others: &[&PublishedPorts]) -> Option<String> {
    let number = port.published?;
    let address = port.host_ip.unwrap_or(IpAddr::V4(Ipv4Addr::UNSPECIFIED));
    let has = |published: &PublishedPorts| published.ports.iter().any(|other| port.conflicts_with(other));
    let taken =
        |by: &str| format!("bind for {address}:{number}/{} failed: port is already allocated{by}", port.protocol);
    if let Some(other) = others.iter().find(|other| has(other)) {
        return Some(taken(&format!(" to {}", other.holder)));
    }
    if own.iter().any(|own| has(own)) {
        return None;
    }

    match bind_with_retry(|| try_bind(SocketAddr::new(address, number), port.protocol)) {
        Ok(()) => None,
        Err(error) if error.kind() == std::io::ErrorKind::AddrInUse => Some(taken(" to another process of this host")),
        Err(error) => {
            let reason = net::netd::privileged_port_remedy(number, &error).unwrap_or_else(|| error.to_string());
            Some(format!("bind for {address}:{number}/{} failed: {reason}", port.protocol))
        }
    }
}

/// How long to wait for a port that was just unpublished to become free. The port stays bound until netd receives its
/// next update.
const PORT_RELEASE_TIMEOUT: Duration = Duration::from_secs(1);

/// Tries to bind a port, retrying briefly. After `down`, the port is released slightly later than the service is
/// removed.
fn bind_with_retry(bind: impl Fn() -> std::io::Result<()>) -> std::io::Result<()> {
    let started = std::time::Instant::now();
    loop {
        match bind() {
            Err(error) if error.kind() == std::io::ErrorKind::AddrInUse && started.elapsed() < PORT_RELEASE_TIMEOUT => {
                std::thread::sleep(Duration::from_millis(20));
            }
            done => return done,
        }
    }
}

#[cfg(test)]
mod tests {
    use model::{ContainerSpec, Mount, Propagation, PublishMode};

    use super::*;

    fn spec(name: &str, ports: Vec<PortSpec>) -> ServiceSpec {
        let container = ContainerSpec { image: "missing:1".into(), ..ContainerSpec::default() };
        ServiceSpec { name: name.into(), container, ports, ..ServiceSpec::default() }
    }

    fn port(number: u16) -> PortSpec {
        let host_ip = Some(IpAddr::V4(Ipv4Addr::LOCALHOST));
        PortSpec {
            host_ip,
            published: Some(number),
            target: 80,
            protocol: Protocol::Tcp,
            mode: PublishMode::Ingress,
            choose_from: None,
            name: None,
            snat: false,
        }
    }

    #[test]
    fn each_problem_is_reported_once() {
        let dir = tempfile::tempdir().unwrap();
        let store = Store::open(dir.path()).unwrap();
        let found = problems(&[spec("web", Vec::new()), spec("other", Vec::new())], &store, &[]);
        let found: Vec<_> = found.iter().map(|it| (it.service.as_str(), it.reason.as_str())).collect();
        assert_eq!(found, [("web", "No such image: missing:1; pull, import or load it")]);
    }

    #[test]
    fn missing_bind_source_that_looks_like_a_file_causes_warning() {
        let bind = |path: &str, target: &str| Mount {
            target: target.into(),
            read_only: false,
            source: MountSource::Bind {
                path: path.into(),
                create: true,
                propagation: Propagation::default(),
                recursive: Default::default(),
                relabel: None,
            },
        };

        let mut web = spec("web", Vec::new());
        assert_eq!(missing_files(std::slice::from_ref(&web)), Vec::<String>::new());
        let mounts = [("/nonexistent/a.conf", "/etc/a.conf"), ("/nonexistent/conf.d", "/etc/conf.d"), ("/", "/x.y")];
        web.container.mounts = mounts.map(|(path, target)| bind(path, target)).into();
        let messages = missing_files(&[web]);
        assert!(messages.len() == 1, "{messages:?}");
        assert!(messages[0].contains("service web: /nonexistent/a.conf does not exist"), "{messages:?}");
    }

    #[test]
    fn network_warnings_are_shown_only_if_a_service_uses_a_network() {
        let closed = || vec!["closed".to_owned()];
        let web = spec("web", Vec::new());
        assert_eq!(warnings(std::slice::from_ref(&web), closed()), closed());
        assert_eq!(warnings(&[ServiceSpec { network: NetworkMode::None, ..web }], closed()), Vec::<String>::new());
    }

    #[test]
    fn port_conflict_error_names_the_owner_and_ignores_the_services_own_ports() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").unwrap();
        let number = listener.local_addr().unwrap().port();
        let published = [PublishedPorts { holder: "db".into(), ports: vec![port(number)] }];
        let all: Vec<&PublishedPorts> = published.iter().collect();
        assert!(port_problem(&port(number), &[], &all).unwrap().ends_with("port is already allocated to db"));
        assert_eq!(port_problem(&port(number), &all, &[]), None);
        assert!(port_problem(&port(number), &[], &[]).unwrap().contains("another process"));
        drop(listener);
        assert_eq!(port_problem(&port(number), &[], &[]), None);
    }
}
