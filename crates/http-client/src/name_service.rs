//! Looks up names in `/etc/hosts` and at the servers of `/etc/resolv.conf`, like Go's own resolver.

use std::io;
use std::net::IpAddr;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use hickory_resolver::TokioResolver;
use hickory_resolver::config::{NameServerConfig, ResolveHosts, ResolverConfig};
use hickory_resolver::net::runtime::TokioRuntimeProvider;
use hickory_resolver::net::{DnsError, NetError};
use hickory_resolver::proto::rr::Name;
use resolv_conf::Config;

/// Further servers in `resolv.conf` are ignored.
const MAX_SERVERS: usize = 3;

/// Returns the addresses that `host` has without DNS.
pub async fn local_addresses(host: &str) -> Vec<IpAddr> {
    let hosts = tokio::fs::read("/etc/hosts").await.unwrap_or_default();
    find_in_hosts(&String::from_utf8_lossy(&hosts), host)
}

fn find_in_hosts(hosts: &str, host: &str) -> Vec<IpAddr> {
    let host = host.trim_end_matches('.');
    let address_in = |line: &str| {
        let mut fields = line.split('#').next()?.split_whitespace();
        let address: IpAddr = fields.next()?.parse().ok()?;
        fields.any(|name| name.trim_end_matches('.').eq_ignore_ascii_case(host)).then_some(address)
    };
    let found: Vec<IpAddr> = hosts.lines().filter_map(address_in).collect();

    // RFC 6761 reserves these names for loopback. `localhost` itself needs no TLS, so it must not lead elsewhere.
    if host == "localhost" || (found.is_empty() && host.ends_with(".localhost")) {
        return vec![IpAddr::from([127u8, 0, 0, 1]), IpAddr::from([0u16, 0, 0, 0, 0, 0, 0, 1])];
    }
    found
}

/// Returns the addresses of the name servers in `/etc/resolv.conf`.
pub async fn resolvers() -> Vec<IpAddr> {
    NameServers::read().await.into_iter().flat_map(|it| it.servers).map(|(address, _)| address).collect()
}

/// The host's name servers. They are asked in turn, because a later, public one may deny that a private name exists.
pub struct NameServers {
    config: Config,
    servers: Vec<(IpAddr, TokioResolver)>,
    /// The index of the server that answered last, so that a dead one delays only the first query.
    preferred: AtomicUsize,
}

impl NameServers {
    /// Reads `/etc/resolv.conf`. Invalid lines are skipped, and the default server is the local host.
    pub async fn read() -> io::Result<Self> {
        let (config, _) = Config::parse_with_errors(&tokio::fs::read("/etc/resolv.conf").await.unwrap_or_default());
        let mut servers = Vec::new();
        for server in config.get_nameservers_or_local().iter().take(MAX_SERVERS) {
            let address: IpAddr = server.into();
            servers.push((address, client(address, &config)?));
        }
        Ok(Self { config, servers, preferred: AtomicUsize::new(0) })
    }

    /// Returns the addresses of `host`, or else of `host` in a search domain.
    pub async fn lookup(&self, host: &str) -> io::Result<Vec<IpAddr>> {
        let mut failure = None;
        for name in candidates(host, &self.config) {
            let Ok(name) = Name::from_str_relaxed(name) else { continue };
            match self.query(&name).await {
                Ok(found) if found.is_empty() => {}
                Ok(found) => return Ok(found),
                Err(reason) => failure = Some(reason),
            }
        }
        Err(io::Error::other(format!("lookup {host}: {}", failure.as_deref().unwrap_or("no such host"))))
    }

    /// Returns the first answer of a server, which is empty if the name has no address.
    async fn query(&self, name: &Name) -> Result<Vec<IpAddr>, String> {
        let first = self.preferred.load(Ordering::Relaxed);
        let mut failure = String::new();
        for turn in 0..self.servers.len() * self.config.attempts.clamp(1, 5) as usize {
            let index = (first + turn) % self.servers.len();
            let (address, server) = &self.servers[index];
            let found: Vec<IpAddr> = match server.lookup_ip(name.clone()).await {
                Ok(found) => found.iter().collect(),
                Err(error) if error.is_no_records_found() => Vec::new(),
                Err(error) => {
                    failure = format!("the name server {address} {}; check /etc/resolv.conf", describe(&error));
                    continue;
                }
            };

            self.preferred.store(index, Ordering::Relaxed);
            return Ok(found);
        }
        Err(failure)
    }
}

fn client(address: IpAddr, config: &Config) -> io::Result<TokioResolver> {
    let server = if config.use_vc { NameServerConfig::tcp(address) } else { NameServerConfig::udp_and_tcp(address) };
    let servers = ResolverConfig::from_parts(None, Vec::new(), vec![server]);
    let mut builder = TokioResolver::builder_with_config(servers, TokioRuntimeProvider::default());

    let options = builder.options_mut();
    options.timeout = Duration::from_secs(u64::from(config.timeout.clamp(1, 30)));
    options.attempts = 0;
    options.edns0 = config.edns0;
    options.use_hosts_file = ResolveHosts::Never;
    builder.build().map_err(io::Error::other)
}

/// Returns the absolute names to try for `host`, in order.
fn candidates(host: &str, config: &Config) -> Vec<String> {
    if host.ends_with('.') {
        return vec![host.to_owned()];
    }

    let mut domains: Vec<String> = config.get_last_search_or_domain().map(ToString::to_string).collect();
    if domains.is_empty() {
        domains.extend(config.get_system_domain());
    }

    let domains = domains.iter().map(|domain| domain.trim_end_matches('.')).filter(|domain| !domain.is_empty());
    let mut names: Vec<String> = domains.map(|domain| format!("{host}.{domain}.")).collect();
    let position = if host.matches('.').count() >= config.ndots as usize { 0 } else { names.len() };
    names.insert(position, format!("{host}."));
    names
}

fn describe(error: &NetError) -> String {
    match error {
        NetError::Dns(DnsError::ResponseCode(code)) => format!("responded with an error ({code})"),
        NetError::Io(error) => format!("is unreachable: {error}"),
        NetError::Timeout | NetError::NoConnections => "did not respond".to_owned(),
        _ => "sent no valid response".to_owned(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_file_is_read_as_in_go() {
        let hosts = "10.0.0.1\ta B.Corp. # c\r\nbad d\n\nfd00::1 a\n10.0.0.2 e_f localhost own.localhost#g";
        for (host, expected) in [
            ("a", "10.0.0.1 fd00::1"),
            ("b.corp", "10.0.0.1"),
            ("b.CORP.", "10.0.0.1"),
            ("c", ""),
            ("d", ""),
            ("e_f", "10.0.0.2"),
            ("own.localhost", "10.0.0.2"),
            ("other.localhost", "127.0.0.1 ::1"),
            ("localhost", "127.0.0.1 ::1"),
        ] {
            let found: Vec<String> = find_in_hosts(hosts, host).iter().map(ToString::to_string).collect();
            assert_eq!(found.join(" "), expected, "{host}");
        }
    }

    #[test]
    fn search_domains_are_tried_as_in_go() {
        for (text, host, expected) in [
            ("search a b.", "r", "r.a. r.b. r."),
            ("search a", "r.x", "r.x. r.x.a."),
            ("search a", "r.", "r."),
            ("search .", "r", "r."),
            ("search a\nnonsense\noptions new ndots:2", "r.x", "r.x.a. r.x."),
            ("search a\ndomain b", "r", "r.b. r."),
            ("domain b\nsearch a", "r", "r.a. r."),
        ] {
            assert_eq!(candidates(host, &Config::parse_with_errors(text.as_bytes()).0).join(" "), expected, "{text}");
        }
    }
}
