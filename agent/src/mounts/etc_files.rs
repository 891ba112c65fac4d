//! Generates a container's `/etc/hosts` and `/etc/resolv.conf`. Pure.

use std::fmt::Write;
use std::net::IpAddr;

use model::{ContainerSpec, HostAddress};

const LOCAL: &str = "127.0.0.1\tlocalhost\n\
    ::1\tlocalhost ip6-localhost ip6-loopback\n\
    fe00::\tip6-localnet\n\
    ff00::\tip6-mcastprefix\n\
    ff02::1\tip6-allnodes\n\
    ff02::2\tip6-allrouters\n";

/// The address of the embedded DNS server in containers that are connected to a network.
const EMBEDDED_DNS: &str = "127.0.0.11";

/// Generates `/etc/hosts`: the standard localhost entries (or `host_file`), the spec's extra hosts, and the container's
/// own name. `host-gateway` resolves to `gateway`.
pub fn hosts(spec: &ContainerSpec, hostname: &str, own: &[IpAddr], gateway: IpAddr, host_file: Option<&str>) -> String {
    let mut text = host_file.unwrap_or(LOCAL).to_owned();
    if !text.ends_with('\n') {
        text.push('\n');
    }
    for entry in &spec.extra_hosts {
        let address = match entry.address {
            HostAddress::Ip(address) => address,
            HostAddress::HostGateway => gateway,
        };
        // Writing to a String never fails.
        let _ = writeln!(text, "{address}\t{}", entry.host);
    }
    for address in own {
        text.push_str(&hostname_line(spec, hostname, *address));
    }
    text
}

fn hostname_line(spec: &ContainerSpec, hostname: &str, address: IpAddr) -> String {
    // The hostname may already include the domain.
    let fqdn = spec.domainname.as_ref().map_or_else(|| hostname.to_owned(), |domain| format!("{hostname}.{domain}"));
    match fqdn.split_once('.') {
        Some((short, _)) => format!("{address}\t{fqdn} {short}\n"),
        None => format!("{address}\t{fqdn}\n"),
    }
}

/// Updates `/etc/hosts` after a running container's addresses have changed. Only the lines for the container's own name
/// are added or removed.
pub fn update_hosts(text: &str, spec: &ContainerSpec, hostname: &str, before: &[IpAddr], after: &[IpAddr]) -> String {
    let line = |address: &IpAddr| hostname_line(spec, hostname, *address);
    let removed: Vec<String> = before.iter().filter(|address| !after.contains(address)).map(line).collect();
    let mut kept: String =
        text.split_inclusive('\n').filter(|line| !removed.iter().any(|removed| removed == line)).collect();
    if !kept.is_empty() && !kept.ends_with('\n') {
        kept.push('\n');
    }
    kept.extend(after.iter().filter(|address| !before.contains(address)).map(line));
    kept
}

/// Generates `resolv.conf` for a container on a network, with the embedded DNS server as the nameserver. Search domains
/// and options come from the spec, or from the host if the spec sets none.
pub fn resolv_conf(spec: &ContainerSpec, host_file: &str) -> String {
    let search = if spec.dns_search.is_empty() { keyword_values(host_file, "search") } else { spec.dns_search.clone() };
    let mut options =
        if spec.dns_options.is_empty() { keyword_values(host_file, "options") } else { spec.dns_options.clone() };
    if !options.iter().any(|option| option.starts_with("ndots:")) {
        options.push("ndots:0".into());
    }
    format_resolv_conf(&[EMBEDDED_DNS.into()], &search, &options)
}

/// Generates `resolv.conf` for a container with host networking or no network. It is the host's file, overridden by the
/// spec's DNS settings.
pub fn host_resolv_conf(spec: &ContainerSpec, host_file: &str) -> String {
    if spec.dns.is_empty() && spec.dns_search.is_empty() && spec.dns_options.is_empty() {
        return host_file.to_owned();
    }
    let or_host = |own: Vec<String>, keyword| if own.is_empty() { keyword_values(host_file, keyword) } else { own };
    let servers = or_host(spec.dns.iter().map(ToString::to_string).collect(), "nameserver");
    let search = or_host(spec.dns_search.clone(), "search");
    format_resolv_conf(&servers, &search, &or_host(spec.dns_options.clone(), "options"))
}

fn format_resolv_conf(servers: &[String], search: &[String], options: &[String]) -> String {
    let mut text: String = servers.iter().map(|server| format!("nameserver {server}\n")).collect();
    // A lone `.` means no search domains.
    let search: Vec<_> = search.iter().filter(|domain| *domain != ".").cloned().collect();
    for (keyword, words) in [("search", search.as_slice()), ("options", options)] {
        if !words.is_empty() {
            let _ = writeln!(text, "{keyword} {}", words.join(" "));
        }
    }
    text
}

/// Returns the values of a `resolv.conf` keyword. All `nameserver` lines count, but for other keywords only the last
/// line does (resolv.conf(5)).
fn keyword_values(text: &str, keyword: &str) -> Vec<String> {
    let mut found: Vec<String> = Vec::new();
    for line in text.lines() {
        let mut words = line.split_whitespace();
        if words.next() == Some(keyword) {
            if keyword != "nameserver" {
                found.clear();
            }
            found.extend(words.map(String::from));
        }
    }
    found
}

#[cfg(test)]
mod tests {
    use super::*;

    const HOST: &str =
        "# made by hand\nnameserver 192.0.2.1\nnameserver 192.0.2.2\nsearch a.example\nsearch b.example c.example\n";

    #[test]
    fn resolv_conf_uses_embedded_dns_and_host_search_domains() {
        let text = resolv_conf(&ContainerSpec::default(), HOST);
        assert_eq!(text, "nameserver 127.0.0.11\nsearch b.example c.example\noptions ndots:0\n");
        let spec = ContainerSpec {
            dns_search: vec![".".into()],
            dns_options: vec!["ndots:2".into()],
            dns: vec!["198.51.100.1".parse().unwrap()],
            ..ContainerSpec::default()
        };
        assert_eq!(resolv_conf(&spec, HOST), "nameserver 127.0.0.11\noptions ndots:2\n");
        assert_eq!(host_resolv_conf(&spec, HOST), "nameserver 198.51.100.1\noptions ndots:2\n");
        assert_eq!(host_resolv_conf(&ContainerSpec::default(), HOST), HOST);
    }

    #[test]
    fn host_resolver_options_are_preserved() {
        let text = resolv_conf(&ContainerSpec::default(), "nameserver 127.0.0.53\noptions edns0 trust-ad\n");
        assert_eq!(text, "nameserver 127.0.0.11\noptions edns0 trust-ad ndots:0\n");
    }

    #[test]
    fn hosts_file_update_changes_only_the_containers_own_entries() {
        let [a, b] = ["10.0.0.2", "10.1.0.2"].map(|address| address.parse().unwrap());
        let text = "127.0.0.1\tlocalhost\n10.0.0.2\tweb\n10.9.9.9 by-hand";
        let spec = ContainerSpec::default();
        let joined = update_hosts(text, &spec, "web", &[a], &[a, b]);
        assert_eq!(joined, "127.0.0.1\tlocalhost\n10.0.0.2\tweb\n10.9.9.9 by-hand\n10.1.0.2\tweb\n");
        let left = update_hosts(&joined, &spec, "web", &[a, b], &[b]);
        assert_eq!(left, "127.0.0.1\tlocalhost\n10.9.9.9 by-hand\n10.1.0.2\tweb\n");
    }

    #[test]
    fn hosts_includes_extra_hosts_and_hostname() {
        let spec = ContainerSpec {
            extra_hosts: vec![
                model::HostEntry { host: "db".into(), address: HostAddress::Ip("192.0.2.9".parse().unwrap()) },
                model::HostEntry { host: "host".into(), address: HostAddress::HostGateway },
            ],
            ..ContainerSpec::default()
        };
        let text = hosts(&spec, "web", &["10.0.0.2".parse().unwrap()], "10.0.0.1".parse().unwrap(), None);
        assert!(text.starts_with("127.0.0.1\tlocalhost\n"));
        assert!(text.ends_with("192.0.2.9\tdb\n10.0.0.1\thost\n10.0.0.2\tweb\n"), "{text}");
        let with = |domainname: Option<&str>, hostname: &str| {
            let spec = ContainerSpec { domainname: domainname.map(String::from), ..ContainerSpec::default() };
            hostname_line(&spec, hostname, "10.0.0.2".parse().unwrap())
        };
        assert_eq!(with(Some("example.com"), "mail"), "10.0.0.2\tmail.example.com mail\n");
        assert_eq!(with(None, "mail.example.com"), with(Some("example.com"), "mail"));
    }
}
