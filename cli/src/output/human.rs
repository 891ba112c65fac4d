//! Formats durations, sizes and container states as Docker's tables do.

use docker_api::convert::human::command_line;
pub use docker_api::convert::human::{ago, duration, status};

const DECIMAL: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];

const BINARY: [&str; 7] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];

/// Formats a size with three significant digits and decimal units, as Docker's tables do.
pub fn size(bytes: u64) -> String {
    scaled(bytes, (1000.0, 999.5), DECIMAL, 3)
}

/// Formats a size with four significant digits and decimal units, as Docker does for totals.
pub fn total_size(bytes: u64) -> String {
    scaled(bytes, (1000.0, 999.95), DECIMAL, 4)
}

/// Formats a size with four significant digits and binary units, as `docker stats` does.
pub fn binary_size(bytes: u64) -> String {
    scaled(bytes, (1024.0, 1024.0), BINARY, 4)
}

/// Formats a size in the smallest unit in which its value is below `end`. Each unit is `step` times the previous one.
fn scaled(bytes: u64, (step, end): (f64, f64), units: [&str; 7], digits: usize) -> String {
    let (mut value, mut unit) = (bytes as f64, 0);
    while value >= end && unit + 1 < units.len() {
        value /= step;
        unit += 1;
    }
    // Scientific notation gives the exponent of the value after rounding.
    let scientific = format!("{value:.*e}", digits - 1);
    let exponent = scientific.rsplit('e').next().and_then(|text| text.parse().ok()).unwrap_or(0);
    let text = format!("{value:.*}", (digits - 1).saturating_sub(exponent));
    let text = if text.contains('.') { text.trim_end_matches('0').trim_end_matches('.') } else { &text };
    format!("{text}{}", units[unit])
}

/// Wraps an IPv6 address in brackets so that a port can follow it. Returns an IPv4 address unchanged.
pub fn bracketed(ip: &str) -> String {
    if ip.contains(':') { format!("[{ip}]") } else { ip.to_owned() }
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

/// Returns an image reference for display. The digest is omitted if the reference has a tag.
pub fn display_name(image: &str) -> &str {
    match image.split_once('@') {
        Some((name, _)) if name.rsplit('/').next().is_some_and(|last| last.contains(':')) => name,
        _ => image,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn sizes_match_docker() {
        assert_eq!(size(0), "0B");
        assert_eq!(size(999), "999B");
        assert_eq!(size(1000), "1kB");
        assert_eq!(size(1_234_567), "1.23MB");
        assert_eq!(size(77_800_000), "77.8MB");
        assert_eq!(size(999_600_000), "1GB");
        assert_eq!(size(100), "100B");
        assert_eq!(size(187_000_000), "187MB");
        assert_eq!(
            (total_size(1_234_567), total_size(999_600_000), total_size(999_960_000)),
            ("1.235MB".into(), "999.6MB".into(), "1GB".into())
        );
    }

    #[test]
    fn binary_sizes_match_docker() {
        assert_eq!(binary_size(0), "0B");
        assert_eq!(binary_size(1024), "1KiB");
        assert_eq!(binary_size(1_572_864), "1.5MiB");
        assert_eq!(binary_size(16_775_921_664), "15.62GiB");
        assert_eq!(binary_size(1013 << 20), "1013MiB");
        assert_eq!(binary_size(123_456), "120.6KiB");
    }

    #[test]
    fn long_commands_are_truncated() {
        assert_eq!(command(&["/bin/sh".into()], false), "\"/bin/sh\"");
        assert_eq!(command(&["/docker-entrypoint.sh".into(), "nginx".into()], false), "\"/docker-entrypoint.…\"");
    }
}
