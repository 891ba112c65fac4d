//! The cluster's settings for a proxy behind a CDN or load balancer.

use std::time::Duration;

use crate::model::IpSubnet;

/// How the proxy treats the machines in front of it.
#[derive(Clone, Default, PartialEq, Eq)]
pub struct EdgeSettings {
    /// The HTTP proxies whose `X-Forwarded-For` and `X-Forwarded-Proto` fields apply.
    pub trusted_proxies: Vec<IpSubnet>,
    /// The load balancers that may start a connection with a PROXY protocol header.
    pub protocol_sources: Vec<IpSubnet>,
    /// The host that serves the handshakes and requests that match no other. Empty for none.
    pub default_host: String,
    /// How long a stopping node keeps serving after its health check has begun to fail.
    pub stop_delay: Duration,
}
