//! Formats durations, sizes, IDs, image names and container states as Docker does.

use std::time::Duration;

use api::types::{ContainerPhase, ContainerStatus, Health};
use model::Timestamp;

const DECIMAL: [&str; 7] = ["B", "kB", "MB", "GB", "TB", "PB", "EB"];

const BINARY: [&str; 7] = ["B", "KiB", "MiB", "GiB", "TiB", "PiB", "EiB"];

/// Formats a duration like Docker's go-units, such as `About a minute` or `3 hours`.
pub fn duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let minutes = seconds / 60;
    let hours = (seconds + 1800) / 3600;
    match seconds {
        0 => "Less than a second".into(),
        1 => "1 second".into(),
        2..60 => format!("{seconds} seconds"),
        _ if minutes == 1 => "About a minute".into(),
        _ if minutes < 60 => format!("{minutes} minutes"),
        _ if hours == 1 => "About an hour".into(),
        _ if hours < 48 => format!("{hours} hours"),
        _ if hours < 24 * 7 * 2 => format!("{} days", hours / 24),
        _ if hours < 24 * 30 * 2 => format!("{} weeks", hours / 24 / 7),
        _ if hours < 24 * 365 * 2 => format!("{} months", hours / 24 / 30),
        _ => format!("{} years", hours / 24 / 365),
    }
}

/// Formats the time elapsed since `at`, such as `3 hours ago`.
pub fn ago(at: Timestamp, now: Timestamp) -> String {
    format!("{} ago", duration(now.since(at)))
}

/// Formats the STATUS column, such as `Up 5 minutes (healthy)` or `Exited (0) 2 hours ago`.
pub fn status(status: &ContainerStatus, now: Timestamp) -> String {
    let up = || format!("Up {}", duration(now.since(Timestamp(status.started_at))));
    let code = status.exit_code.unwrap_or(0);
    match status.phase() {
        ContainerPhase::Created => "Created".into(),
        ContainerPhase::Running => match status.health() {
            Health::None => up(),
            Health::Starting => format!("{} (health: starting)", up()),
            Health::Healthy => format!("{} (healthy)", up()),
            Health::Unhealthy => format!("{} (unhealthy)", up()),
            Health::Unready => format!("{} (unready)", up()),
        },
        ContainerPhase::Paused => format!("{} (Paused)", up()),
        ContainerPhase::Restarting => {
            format!("Restarting ({code}) {}", ago(Timestamp(status.finished_at), now))
        }
        ContainerPhase::Exited => format!("Exited ({code}) {}", ago(Timestamp(status.finished_at), now)),
        ContainerPhase::Removing => "Removal In Progress".into(),
        ContainerPhase::Dead => "Dead".into(),
    }
}

/// Joins a program and its arguments, and quotes the arguments that contain spaces.
pub fn command_line(args: &[String]) -> String {
    let quote =
        |(index, arg): (usize, &String)| if index > 0 && arg.contains(' ') { format!("'{arg}'") } else { arg.clone() };
    args.iter().enumerate().map(quote).collect::<Vec<_>>().join(" ")
}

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
    let mut value = bytes as f64;
    let mut unit = 0;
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

/// Returns the first 12 digits of an ID or a SHA-256 digest.
pub fn short_id(id: &str) -> String {
    id.trim_start_matches("sha256:").chars().take(12).collect()
}

/// Returns an ID for a listing: in full with `no_trunc`, and otherwise as a [`short_id`].
pub fn display_id(id: &str, no_trunc: bool) -> String {
    if no_trunc { id.into() } else { short_id(id) }
}

/// Returns an image reference for display. The digest is omitted if the reference has a tag.
pub fn display_name(image: &str) -> &str {
    match image.split_once('@') {
        Some((name, _)) if name.rsplit('/').next().is_some_and(|last| last.contains(':')) => name,
        _ => image,
    }
}

/// Returns a key for natural sort order, as used by Docker's lists. Digits compare numerically, so `net2` sorts before
/// `net10`.
pub fn natural_key(name: &str) -> Vec<(u8, usize, &[u8])> {
    let runs = name.as_bytes().chunk_by(|a, b| a.is_ascii_digit() && b.is_ascii_digit());
    runs.map(|run| match run {
        [other] if !other.is_ascii_digit() => (*other, 0, &run[1..]),
        _ => {
            let zeros = run.iter().take_while(|digit| **digit == b'0').count();
            (b'0', run.len() - zeros, &run[zeros..])
        }
    })
    .collect()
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
    fn durations_match_docker() {
        let text = |seconds| duration(Duration::from_secs(seconds));
        assert_eq!(text(0), "Less than a second");
        assert_eq!(text(59), "59 seconds");
        assert_eq!(text(60), "About a minute");
        assert_eq!(text(45 * 60), "45 minutes");
        assert_eq!(text(3600), "About an hour");
        assert_eq!(text(47 * 3600), "47 hours");
        assert_eq!(text(48 * 3600), "2 days");
        assert_eq!(text(14 * 86_400), "2 weeks");
        assert_eq!(text(60 * 86_400), "2 months");
        assert_eq!(text(730 * 86_400), "2 years");
    }
}
