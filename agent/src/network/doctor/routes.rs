//! The checks of HTTP routes: whether this node's proxy responds, and whether it can reach its backends.

use std::collections::BTreeSet;
use std::io;
use std::net::{Ipv4Addr, SocketAddr};

use bytes::Bytes;
use futures::StreamExt;
use http::{Request, header};
use http_client::WebClient;
use model::proxy::{ProxyBackend, ProxyConfig};
use model::{ServiceEndpoint, ServiceId};
use net::NodeNetns;
use tokio::net::TcpSocket;

use super::{Finding, MAX_CONCURRENT_PROBES, MAX_PROBED_TASKS, NetworkController, PROBE_TIMEOUT};

impl NetworkController {
    /// Checks the routes of `services`, or of all services if the set is empty. `proxy_error` is the reason why the
    /// proxy is not running, or empty.
    pub async fn diagnose_routes(
        &self,
        config: &ProxyConfig,
        proxy_error: String,
        services: &BTreeSet<ServiceId>,
    ) -> Vec<Finding> {
        let assigned = self.assignments();
        let mut checks = Vec::new();
        let mut has_routes = false;
        for service in config.services.iter().filter(|it| services.is_empty() || services.contains(&it.id)) {
            has_routes = true;
            let Some(endpoint) = assigned.endpoints.get(&service.id) else { continue };
            for port in endpoint.route_targets() {
                let has_port = |task: &&ProxyBackend| {
                    crate::revisions::routes(endpoint, task.spec_version).iter().any(|route| route.target == port)
                };
                let backends = Vec::from_iter(service.backends.iter().filter(has_port).copied());

                // During a rollout, a revision may have no ready task.
                if !backends.is_empty() || service.backends.is_empty() {
                    checks.push(check_target(self.netns(), endpoint, backends, port, &config.ingress_device));
                }
            }
        }

        if !has_routes {
            return Vec::new();
        }

        let mut findings = vec![check_proxy(config.ports.http, proxy_error).await];
        findings.extend(check_relay(self.netns(), config).await);
        findings.extend(futures::stream::iter(checks).buffered(MAX_CONCURRENT_PROBES).concat().await);
        findings
    }
}

async fn check_proxy(port: u16, error: String) -> Finding {
    let advice = "see the daemon's log; if another program uses the port, stop it or run `orca swarm update --proxy-http-port PORT --proxy-https-port PORT`";
    if !error.is_empty() {
        return Finding::broken("proxy", "", error, advice);
    }

    match request_proxy(port).await {
        Ok(()) => Finding::ok("proxy", "", format!("responds on port {port}")),
        Err(error) => Finding::broken("proxy", "", format!("does not respond on port {port}: {error}"), advice),
    }
}

/// Waits for any response, because the kernel accepts connections even for a proxy that hangs.
async fn request_proxy(port: u16) -> io::Result<()> {
    let request = Request::head(format!("http://127.0.0.1:{port}/"))
        .header(header::HOST, "network-doctor.invalid")
        .body(Bytes::new())
        .map_err(io::Error::other)?;

    let client = WebClient::plain().map_err(io::Error::other)?;
    client.send(request, PROBE_TIMEOUT).await.map(drop).map_err(io::Error::other)
}

/// Checks that a node without keys reaches a node that has them.
async fn check_relay(netns: &NodeNetns, config: &ProxyConfig) -> Option<Finding> {
    let relay = &config.relay;
    let has_key = |host: &String| config.hosts.get(host).is_some_and(|it| it.certificate.is_some());
    if relay.hosts.is_empty() || relay.terminators.is_empty() || relay.hosts.iter().any(has_key) {
        return None;
    }

    let probed = relay.terminators.iter().take(MAX_PROBED_TASKS);
    let probes: Vec<_> = probed.map(|it| connect(netns, it.source, it.address, &config.ingress_device)).collect();
    let results = futures::future::join_all(probes).await;
    let reached = results.iter().filter(|result| result.is_ok()).count();

    let message = format!("reaches {reached} of {} nodes that terminate TLS", results.len());
    if reached > 0 {
        return Some(Finding::ok("proxy", "", message));
    }

    let advice = format!(
        "check the proxies of those nodes, and allow TCP port {} from {} in their hosts' firewalls",
        config.ports.https,
        net::peers::TRANSIT_SOURCE
    );
    Some(Finding::broken("proxy", "", message, advice))
}

async fn check_target(
    netns: &NodeNetns,
    endpoint: &ServiceEndpoint,
    backends: Vec<ProxyBackend>,
    port: u16,
    device: &str,
) -> Vec<Finding> {
    let service = &endpoint.name;
    if backends.is_empty() && endpoint.may_be_idle && endpoint.route_state.holds_requests {
        return vec![Finding::ok("route", service, format!("scaled to zero: a request for port {port} starts a task"))];
    }
    if backends.is_empty() {
        let message = format!("no task accepts requests on port {port}: the proxy responds with 503");
        return vec![Finding::broken("route", service, message, format!("run `orca why {service}` for the reason"))];
    }

    let probes: Vec<_> = backends
        .iter()
        .take(MAX_PROBED_TASKS)
        .map(|it| connect(netns, it.source, SocketAddr::new(it.address, port), device))
        .collect();
    let results = futures::future::join_all(probes).await;
    let mut findings = Vec::new();
    for (backend, result) in backends.iter().zip(&results) {
        let Err(error) = result else { continue };
        let task = endpoint.backends.iter().find(|it| it.task == backend.task).map_or(service, |it| &it.name);
        let advice = match error.kind() {
            io::ErrorKind::ConnectionRefused => {
                format!("configure the application to listen on 0.0.0.0:{port}, or change the route's target port")
            }
            _ => "check the mesh and firewall results of this node and of the task's node".to_owned(),
        };
        let message = format!("the proxy cannot reach {task} on port {port}: {error}");
        findings.push(Finding::broken("route", service, message, advice));
    }

    if findings.is_empty() {
        let message = format!("the proxy reaches {0} of {0} tasks on port {port}", results.len());
        findings.push(Finding::ok("route", service, message));
    }
    findings
}

/// Connects to a task or another node in the same way as the proxy.
async fn connect(netns: &NodeNetns, source: Option<Ipv4Addr>, address: SocketAddr, device: &str) -> io::Result<()> {
    let open = || Ok(if address.is_ipv4() { TcpSocket::new_v4() } else { TcpSocket::new_v6() });
    let socket = netns.run(open).map_err(io::Error::other)??;
    if let Some(source) = source {
        socket.bind_device(Some(device.as_bytes()))?;
        socket.bind((source, 0).into())?;
    }
    tokio::time::timeout(PROBE_TIMEOUT, socket.connect(address)).await?.map(drop)
}
