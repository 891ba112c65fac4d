//! `orca swarm update`, and the settings that it shares with `orca swarm init`.

use std::time::Duration;

use api::control::{EdgeChange, UnlockKeyChange, UpdateClusterRequest};
use api::types;
use docker_types::convert::nanos;
use model::{AddressPool, Cluster, ClusterSpec, EdgeSettings, IpSubnet, RouteError, RouteSpec};

use super::acme::AcmeFlags;
use super::external_ca::{ExternalCa, rotation_request};
use super::unlock;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format;

/// Cluster settings shared by `orca swarm init` and `orca swarm update`.
#[derive(Debug, Default, clap::Args)]
pub struct Settings {
    /// How long node certificates are valid, such as 2160h
    #[arg(long, value_name = "DURATION", value_parser = model::duration::parse)]
    cert_expiry: Option<Duration>,
    /// Time without a heartbeat after which a node is marked as down, such as 5s
    #[arg(long, value_name = "DURATION", value_parser = model::duration::parse)]
    dispatcher_heartbeat: Option<Duration>,
    /// Host that serves requests for unknown hosts and TLS without a server name, or none
    #[arg(long, value_name = "HOST")]
    proxy_default_host: Option<String>,
    /// Port on which the proxy serves routes over HTTP (default 80)
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    proxy_http_port: Option<u16>,
    /// Port on which the proxy serves routes over HTTPS (default 443)
    #[arg(long, value_name = "PORT", value_parser = clap::value_parser!(u16).range(1..))]
    proxy_https_port: Option<u16>,
    /// Addresses or subnets of the load balancers that send the PROXY protocol, or none
    #[arg(long, value_name = "SUBNET,…", value_parser = parse_ranges)]
    proxy_protocol_from: Vec<Ranges>,
    /// Time for which a stopping node fails the proxy's health check but still serves, such as 15s
    #[arg(long, value_name = "DURATION", value_parser = model::duration::parse)]
    proxy_stop_delay: Option<Duration>,
    /// Addresses or subnets of the HTTP proxies whose X-Forwarded-For and X-Forwarded-Proto apply, or none
    #[arg(long, value_name = "SUBNET,…", value_parser = parse_ranges)]
    proxy_trusted: Vec<Ranges>,
    /// Automatically move tasks to nodes that join or recover, as `orca service rebalance` does (true|false)
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    rebalance: Option<bool>,
    /// Number of finished tasks to keep per slot
    #[arg(long, value_name = "NUMBER")]
    task_history_limit: Option<u32>,
}

/// One value of a flag that lists subnets.
#[derive(Debug, Clone)]
struct Ranges(Vec<IpSubnet>);

fn parse_ranges(text: &str) -> std::result::Result<Ranges, RouteError> {
    EdgeSettings::parse_ranges(text).map(Ranges)
}

/// Joins the values of a flag. Returns `None` if the flag was not given.
fn subnet_list(values: &[Ranges]) -> Option<types::SubnetList> {
    let subnets = values.iter().flat_map(|ranges| &ranges.0).map(ToString::to_string).collect();
    (!values.is_empty()).then_some(types::SubnetList { subnets })
}

/// Arguments of `orca swarm update`.
#[derive(Debug, clap::Args)]
pub struct Args {
    #[command(flatten)]
    acme: AcmeFlags,
    /// Change manager autolocking setting, which requires an unlock key to start a manager (true|false)
    #[arg(long, value_name = "BOOL", num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    autolock: Option<bool>,
    /// Update the URL of the external CA, or rotate to a new external CA: protocol=cfssl,url=https://…[,cacert=FILE]
    #[arg(long, value_name = "KEY=VALUE,…")]
    external_ca: Option<ExternalCa>,
    #[command(flatten)]
    settings: Settings,
}

impl Settings {
    /// Returns the spec for a new cluster: the defaults, overridden by the flags. A proxy port of 0 keeps the
    /// node's current port.
    pub fn spec(&self) -> types::ClusterSpec {
        let defaults = ClusterSpec::default();
        let spec = ClusterSpec {
            heartbeat: self.dispatcher_heartbeat.unwrap_or(defaults.heartbeat),
            certificate_expiry: self.cert_expiry.unwrap_or(defaults.certificate_expiry),
            task_history: self.task_history_limit.unwrap_or(defaults.task_history),
            rebalance: self.rebalance.unwrap_or(defaults.rebalance),
            ..defaults
        };
        let [http, https] = [self.proxy_http_port, self.proxy_https_port].map(|port| port.map_or(0, u32::from));
        let edge = self.edge_change().map(|change| change.apply_to(types::EdgeSettings::default()));
        types::ClusterSpec { proxy_ports: Some(types::ProxyPorts { http, https }), edge, ..spec.into() }
    }

    fn edge_change(&self) -> Option<EdgeChange> {
        let host = |name: &str| if name == "none" { String::new() } else { RouteSpec::named(name).name() };
        let change = EdgeChange {
            trusted_proxies: subnet_list(&self.proxy_trusted),
            protocol_sources: subnet_list(&self.proxy_protocol_from),
            default_host: self.proxy_default_host.as_deref().map(host),
            stop_delay: self.proxy_stop_delay.map(nanos),
        };
        (change != EdgeChange::default()).then_some(change)
    }

    /// Returns a request that contains only the given flags, so that concurrent changes to other settings are
    /// preserved.
    fn changes(&self) -> UpdateClusterRequest {
        UpdateClusterRequest {
            spec: None,
            task_history: self.task_history_limit,
            heartbeat: self.dispatcher_heartbeat.map(nanos),
            certificate_expiry: self.cert_expiry.map(nanos),
            rebalance: self.rebalance,
            proxy_http_port: self.proxy_http_port.map(Into::into),
            proxy_https_port: self.proxy_https_port.map(Into::into),
            edge: self.edge_change(),
        }
    }
}

/// Builds the address pools of `--default-addr-pool`. `prefix` is the prefix length of the subnets to allocate from
/// them.
pub fn pools(subnets: &[IpSubnet], prefix: u8) -> Result<Vec<AddressPool>> {
    let pool = |subnet: &IpSubnet| {
        docker_types::parse::swarm::address_pool(*subnet, prefix).map_err(|error| Error::Flag {
            flag: "--default-addr-pool",
            value: subnet.to_string(),
            reason: error.to_string(),
        })
    };
    subnets.iter().map(pool).collect()
}

/// Sends a settings change to the managers. Does nothing if the request is empty.
pub async fn update_cluster(client: &mut Client, changes: UpdateClusterRequest) -> Result<()> {
    if changes == UpdateClusterRequest::default() {
        return Ok(());
    }

    let cluster = client.control.cluster().await?.cluster;
    // On a standalone node, accept only the proxy's settings, because a later `swarm init` would discard the other
    // settings. `swarm init` has its own flags for them.
    let others = UpdateClusterRequest { proxy_http_port: None, proxy_https_port: None, edge: None, ..changes.clone() };
    let is_allowed = |cluster: &Cluster| cluster.identity.is_some() || others == UpdateClusterRequest::default();
    let cluster = cluster.map(Cluster::try_from).transpose()?.filter(is_allowed);

    cluster.ok_or(Error::NotInCluster)?;

    Ok(client::swarm::update(client, changes).await?)
}

/// Updates the settings of the swarm.
pub async fn update(host: &DaemonTarget, args: Args) -> Result<()> {
    let mut client = Client::connect_or_start(host).await?;
    update_cluster(&mut client, args.settings.changes()).await?;
    args.acme.apply(&mut client).await?;
    if args.external_ca.is_some() {
        client::swarm::rotate_ca(&mut client, rotation_request(args.external_ca.as_ref())?).await?;
    }

    let lock = args.autolock.map(|lock| if lock { UnlockKeyChange::On } else { UnlockKeyChange::Off });
    let key = match lock {
        Some(lock) => client::swarm::change_key(&mut client, lock).await?,
        None => String::new(),
    };
    format::write("Swarm updated.\n")?;
    if key.is_empty() { Ok(()) } else { format::write(&unlock::instructions(&key)) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_given_settings_are_changed() {
        let changes = Settings { rebalance: Some(true), ..Settings::default() };
        let request = UpdateClusterRequest { rebalance: Some(true), ..UpdateClusterRequest::default() };
        assert_eq!(changes.changes(), request);
        let before = ClusterSpec { task_history: 7, ..ClusterSpec::default() };
        assert_eq!(request.apply_to(before.clone()).unwrap(), ClusterSpec { rebalance: true, ..before });
    }

    #[test]
    fn proxy_settings_change_separately_and_survive_a_docker_update() {
        let update = |settings: Settings, before| settings.changes().apply_to(before).unwrap();
        let trusting = |text| Settings { proxy_trusted: vec![parse_ranges(text).unwrap()], ..Settings::default() };

        let spec = update(trusting("10.0.0.1"), ClusterSpec::default());
        let spec = update(Settings { proxy_default_host: Some("A.test".into()), ..Settings::default() }, spec);
        let spec = docker_types::parse::swarm::cluster_spec(&Default::default(), &spec).unwrap();
        assert!(spec.edge.trusts([10, 0, 0, 1].into()));

        let cleared = update(trusting("none"), spec).edge;
        assert_eq!(cleared, EdgeSettings { default_host: "a.test".into(), ..EdgeSettings::default() });
    }

    #[test]
    fn pools_must_be_ipv4_and_fit_mask_length() {
        let pool = |text: &str, prefix| pools(&[text.parse().unwrap()], prefix);
        assert_eq!(pool("10.0.0.0/8", 24).unwrap().len(), 1);
        assert!(pool("10.0.0.0/25", 24).is_err());
        assert!(pool("fd00::/48", 64).is_err());
    }
}
