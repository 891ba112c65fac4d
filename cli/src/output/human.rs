//! Formats durations, sizes and container states as Docker's tables do.

use std::collections::BTreeMap;

use docker_types::convert::human::command_line;
pub use docker_types::convert::human::{
    ago, binary_size, display_id, display_name, duration, short_id, size, status, total_size,
};

/// Wraps an IPv6 address in brackets so that a port can follow it. Returns an IPv4 address unchanged.
pub fn bracketed(ip: &str) -> String {
    if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() }
}

/// Formats the labels section of `inspect --pretty`, with `bullet` before each label. It is empty without labels.
pub fn label_section(title: &str, bullet: &str, labels: &BTreeMap<String, String>) -> String {
    let line = |(key, value): (&String, &String)| {
        [bullet, key.as_str(), if value.is_empty() { "" } else { "=" }, value.as_str(), "\n"].concat()
    };
    if labels.is_empty() { String::new() } else { format!("{title}:\n{}", labels.iter().map(line).collect::<String>()) }
}

/// Formats the COMMAND column: quoted, and truncated to 20 characters unless `no_trunc` is set.
pub fn command(args: &[String], no_trunc: bool) -> String {
    let text = command_line(args);
    if no_trunc || text.chars().count() <= 20 {
        return format!("{text:?}");
    }
    let short: String = text.chars().take(19).collect();
    format!("{:?}", short + "…")
}

/// Formats the address of a published port, with `*` for all addresses.
pub fn host_address(address: Option<std::net::IpAddr>) -> String {
    match address.filter(|address| !address.is_unspecified()) {
        None => "*".into(),
        Some(address) if address.is_ipv6() => format!("[{address}]"),
        Some(address) => address.to_string(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn long_commands_are_truncated() {
        assert_eq!(command(&["/bin/sh".into()], false), "\"/bin/sh\"");
        assert_eq!(command(&["/docker-entrypoint.sh".into(), "nginx".into()], false), "\"/docker-entrypoint.…\"");
    }
}
