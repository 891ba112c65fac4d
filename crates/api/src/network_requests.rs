//! Parses and evaluates network API requests. The agent uses this for local networks, and the CLI uses it for swarm
//! networks.

use std::collections::BTreeMap;

use model::ipam::{CreateNetwork, Families, IpamRequest, UsedSubnet};
use model::{IpSubnet, NetworkSpec, ServiceId, Timestamp};
use tonic::Status;

use crate::network as wire;

fn parse_all<T: std::str::FromStr<Err: std::fmt::Display>>(texts: &[String], what: &str) -> Result<Vec<T>, Status> {
    let parse =
        |text: &String| text.parse().map_err(|error| Status::invalid_argument(format!("{what} {text:?}: {error}")));
    texts.iter().map(parse).collect()
}

impl wire::CreateRequest {
    /// Returns whether the managers must create the network.
    pub fn is_for_swarm(&self) -> bool {
        !self.config_only && (self.driver == "overlay" || self.scope == "swarm")
    }

    /// Rejects settings that contradict each other.
    fn check(&self) -> Result<(), Status> {
        let is_overlay = self.driver == "overlay" && !self.config_only;
        let reason = if !["", "local", "swarm"].contains(&self.scope.as_str()) {
            "the scope must be local or swarm"
        } else if is_overlay && self.scope == "local" {
            "an overlay network cannot have the scope local"
        } else if self.ingress && (!is_overlay || self.attachable) {
            "an ingress network must use the overlay driver and cannot be attachable"
        } else if self.config_only && self.config_from.is_some() {
            "a configuration network cannot depend on another configuration network"
        } else if self.config_only && (self.internal || self.attachable || self.scope == "swarm") {
            "set --internal, --attachable and --scope on the network that uses this configuration network"
        } else {
            return Ok(());
        };
        Err(Status::invalid_argument(format!("cannot create network {}: {reason}", self.name)))
    }

    /// Parses the addresses in the request.
    ///
    /// # Errors
    /// Returns `InvalidArgument` if a subnet, range or address is malformed, or if settings conflict.
    pub fn parse(self) -> Result<CreateNetwork, Status> {
        self.check()?;
        let Self {
            name,
            driver,
            options,
            labels,
            internal,
            attachable,
            ipv6,
            ipv4,
            subnets,
            ranges,
            gateways,
            auxiliary,
            cluster_subnets,
            ipam_options,
            config_only,
            config_from,
            scope: _,
            ingress,
        } = self;

        let (texts, owners): (Vec<String>, Vec<String>) = cluster_subnets.into_iter().unzip();
        let used = |(subnet, name)| UsedSubnet { owner: format!("network {name}"), subnet };
        let cluster_subnets = parse_all::<IpSubnet>(&texts, "subnet")?.into_iter().zip(owners).map(used).collect();
        let address = |(name, text): (String, String)| {
            let address = parse_all(std::slice::from_ref(&text), "auxiliary address")?.into_iter().next();
            Ok::<_, Status>(address.map(|address| (name, address)))
        };
        let auxiliary: Vec<_> = auxiliary.into_iter().map(address).collect::<Result<_, _>>()?;
        let ipam = IpamRequest {
            subnets: parse_all::<IpSubnet>(&subnets, "subnet")?,
            ranges: parse_all(&ranges, "IP range")?,
            gateways: parse_all(&gateways, "gateway")?,
            auxiliary: auxiliary.into_iter().flatten().collect(),
            options: ipam_options,
        };

        let families = Families { ipv4: ipv4.unwrap_or(true), ipv6 };
        Ok(CreateNetwork {
            name,
            driver,
            options,
            labels,
            internal,
            attachable,
            families,
            ipam,
            cluster_subnets,
            config_only,
            config_from,
            ingress,
        })
    }
}

impl From<NetworkSpec> for wire::CreateRequest {
    fn from(spec: NetworkSpec) -> Self {
        fn texts<T: ToString>(all: &[T]) -> Vec<String> {
            all.iter().map(ToString::to_string).collect()
        }
        let NetworkSpec {
            name,
            labels,
            stack: _,
            internal,
            attachable,
            subnets,
            driver,
            options,
            ipam,
            config_from,
            ingress,
        } = spec;
        Self {
            name,
            driver,
            options,
            labels,
            internal,
            attachable,
            ipv6: ipam.ipv6,
            ipv4: Some(!ipam.no_ipv4),
            subnets: texts(&subnets),
            ranges: texts(&ipam.ranges),
            gateways: texts(&ipam.gateways),
            auxiliary: ipam.auxiliary.into_iter().map(|(name, address)| (name, address.to_string())).collect(),
            cluster_subnets: BTreeMap::new(),
            ipam_options: ipam.options,
            config_only: false,
            config_from,
            scope: String::new(),
            ingress,
        }
    }
}

impl wire::DiagnoseRequest {
    /// Parses the IDs of the services to diagnose.
    ///
    /// # Errors
    /// Returns `InvalidArgument` if an ID is malformed.
    pub fn service_ids(&self) -> Result<Vec<ServiceId>, Status> {
        parse_all(&self.services, "service")
    }
}

fn matches_label_filter(labels: &BTreeMap<String, String>, filter: &wire::LabelFilter) -> bool {
    let found = labels.get(&filter.key);
    let has = found.is_some_and(|found| filter.value.as_ref().is_none_or(|value| value == found));
    has != filter.negate
}

impl wire::PruneRequest {
    /// Returns whether a network with this name, creation time and these labels matches the request's filters.
    pub fn matches(&self, name: &String, created_at: Timestamp, labels: &BTreeMap<String, String>) -> bool {
        let Self { until, labels: filters, keep } = self;
        !keep.contains(name)
            && until.is_none_or(|until| created_at < Timestamp(until))
            && filters.iter().all(|filter| matches_label_filter(labels, filter))
    }
}
