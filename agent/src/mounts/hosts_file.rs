//! Generates a container's `/etc/hosts`. Pure.
//!
//! Source: `buildHostsFile` in moby's `libnetwork/sandbox_dns_unix.go`.

use std::net::IpAddr;

use model::{ContainerSpec, HostAddress, HostEntry};

const LOCAL_IPV4: &str = "127.0.0.1\tlocalhost\n";
const LOCAL_IPV6: &str = "::1\tlocalhost ip6-localhost ip6-loopback\n\
    fe00::0\tip6-localnet\n\
    ff00::0\tip6-mcastprefix\n\
    ff02::1\tip6-allnodes\n\
    ff02::2\tip6-allrouters\n";

/// Generates the file from the localhost entries, the spec's extra hosts, and the hostname at the addresses in `own`.
/// `host-gateway` resolves to `gateways`. IPv6 entries are left out if the kernel has no IPv6 or the spec disables it.
pub fn generate(
    spec: &ContainerSpec,
    hostname: &str,
    own: &[IpAddr],
    gateways: &[IpAddr],
    kernel_has_ipv6: bool,
) -> String {
    let is_disabled = |interface| {
        spec.sysctls.get(&format!("net.ipv6.conf.{interface}.disable_ipv6")).is_some_and(|value| value == "1")
    };
    let has_ipv6 = kernel_has_ipv6 && !is_disabled("all") && !is_disabled("lo");
    let is_usable = |address: &IpAddr| has_ipv6 || address.is_ipv4();
    let mut text = [LOCAL_IPV4, if has_ipv6 { LOCAL_IPV6 } else { "" }].concat();
    for HostEntry { host, address } in &spec.extra_hosts {
        let addresses = match address {
            HostAddress::Ip(address) => std::slice::from_ref(address),
            HostAddress::HostGateway => gateways,
        };
        text.extend(addresses.iter().copied().filter(is_usable).map(|address| format!("{address}\t{host}\n")));
    }

    text.extend(own.iter().copied().filter(is_usable).map(|address| hostname_line(spec, hostname, address)));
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
pub fn update(text: &str, spec: &ContainerSpec, hostname: &str, before: &[IpAddr], after: &[IpAddr]) -> String {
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

/// Replaces the address in each entry of the link `alias` with the one in `addresses` that has the same family.
pub fn update_link(text: &str, alias: &str, addresses: &[IpAddr]) -> String {
    let updated = |line: &str| {
        let (old, names) = line.split_once('\t').filter(|(_, names)| names.split(' ').next() == Some(alias))?;
        let old: IpAddr = old.parse().ok()?;
        let new = addresses.iter().find(|new| new.is_ipv4() == old.is_ipv4())?;
        Some(format!("{new}\t{names}"))
    };
    text.split_inclusive('\n').map(|line| updated(line).unwrap_or_else(|| line.to_owned())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hosts_file_update_changes_only_the_containers_own_entries() {
        let [a, b] = ["10.0.0.2", "10.1.0.2"].map(|address| address.parse().unwrap());
        let text = "127.0.0.1\tlocalhost\n10.0.0.2\tweb\n10.9.9.9 by-hand";
        let spec = ContainerSpec::default();
        let joined = update(text, &spec, "web", &[a], &[a, b]);
        assert_eq!(joined, "127.0.0.1\tlocalhost\n10.0.0.2\tweb\n10.9.9.9 by-hand\n10.1.0.2\tweb\n");
        let left = update(&joined, &spec, "web", &[a, b], &[b]);
        assert_eq!(left, "127.0.0.1\tlocalhost\n10.9.9.9 by-hand\n10.1.0.2\tweb\n");
    }

    #[test]
    fn link_update_changes_only_the_entries_of_its_alias() {
        let text = "10.0.0.2\tdb pg\nfd00::2\tdb pg\n10.0.0.3\tdb2 db\n";
        let updated = update_link(text, "db", &["10.0.0.9".parse().unwrap()]);
        assert_eq!(updated, "10.0.0.9\tdb pg\nfd00::2\tdb pg\n10.0.0.3\tdb2 db\n");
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

        let text = generate(&spec, "web", &["10.0.0.2".parse().unwrap()], &["10.0.0.1".parse().unwrap()], true);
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
