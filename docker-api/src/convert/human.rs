//! The texts for people that Docker's daemon puts into container lists.

use std::time::Duration;

use api::types::{ContainerPhase, ContainerStatus, Health};
use model::Timestamp;

/// Formats a duration like Docker's go-units, such as `About a minute` or `3 hours`.
pub fn duration(duration: Duration) -> String {
    let seconds = duration.as_secs();
    let (minutes, hours) = (seconds / 60, (seconds + 1800) / 3600);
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

#[cfg(test)]
mod tests {
    use super::*;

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
