//! Health check scheduling and evaluation. Pure. The probes themselves run in the shim.
//!
//! The rules are Docker's (Dockerfile reference, `HEALTHCHECK`). The first probe runs one interval after the start, and
//! each later probe runs one interval after the previous probe finished. Failures during the start period do not count
//! until a probe has passed.

use std::collections::VecDeque;
use std::time::Duration;

use model::{ErrorText, Health, HealthTest, Healthcheck, Timestamp};

use crate::clock::Now;

/// The number of probe results that are retained.
pub const LOG_LEN: usize = 5;
/// The maximum number of bytes of a probe's output that are retained.
pub const OUTPUT_MAX: usize = 4096;
/// The maximum number of characters of a probe's output that are reported to managers.
const MAX_REPORTED_CHARS: usize = 200;

const DEFAULT_INTERVAL: Duration = Duration::from_secs(30);
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);
const DEFAULT_START_INTERVAL: Duration = Duration::from_secs(5);
const DEFAULT_RETRIES: u32 = 3;

/// A health check with all defaults resolved.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Check {
    /// The probe's command line.
    pub args: Vec<String>,
    /// The time between probes.
    pub interval: Duration,
    /// The time after which a running probe counts as failed.
    pub timeout: Duration,
    /// The number of consecutive failures after which the container is unhealthy.
    pub retries: u32,
    /// The period after the container starts during which failures do not count.
    pub start_period: Duration,
    /// The time between probes during the start period.
    pub start_interval: Duration,
}

/// The result of one health probe.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Probe {
    pub start: Timestamp,
    pub end: Timestamp,
    /// The probe's exit code, or -1 if it timed out or could not be run.
    pub exit_code: i32,
    /// The probe's output, truncated to [`OUTPUT_MAX`] bytes.
    pub output: String,
}

impl Check {
    /// Resolves a container's health check, or returns `None` if it has none. The spec overrides the image, which
    /// overrides Docker's defaults.
    pub fn resolve(spec: Option<&Healthcheck>, image: Option<&Healthcheck>) -> Option<Self> {
        // As in Docker, zero means unset.
        let either = |get: fn(&Healthcheck) -> Option<Duration>| {
            let given = |check: Option<&Healthcheck>| check.and_then(get).filter(|duration| !duration.is_zero());
            given(spec).or_else(|| given(image))
        };
        let retries = |check: Option<&Healthcheck>| check?.retries.filter(|count| *count > 0);
        let test = spec.and_then(|check| check.test.as_ref()).or_else(|| image?.test.as_ref())?;
        let args = match test {
            HealthTest::Disabled => return None,
            HealthTest::Exec(args) if args.is_empty() => return None,
            HealthTest::Exec(args) => args.clone(),
            // Docker does not use the image's `SHELL` either.
            HealthTest::Shell(text) => vec!["/bin/sh".into(), "-c".into(), text.clone()],
        };

        Some(Self {
            args,
            interval: either(|check| check.interval).unwrap_or(DEFAULT_INTERVAL),
            timeout: either(|check| check.timeout).unwrap_or(DEFAULT_TIMEOUT),
            retries: retries(spec).or_else(|| retries(image)).unwrap_or(DEFAULT_RETRIES),
            start_period: either(|check| check.start_period).unwrap_or(Duration::ZERO),
            start_interval: either(|check| check.start_interval).unwrap_or(DEFAULT_START_INTERVAL),
        })
    }
}

/// Tracks the health of one run of a container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Monitor {
    check: Check,
    started: Duration,
    /// The time of the next probe, or `None` while a probe is running.
    next: Option<Duration>,
    failures: u32,
    health: Health,
    log: VecDeque<Probe>,
}

impl Monitor {
    /// Creates a monitor for a run that has just started.
    pub fn new(check: Check, now: Now) -> Self {
        let mut monitor = Self {
            check,
            started: now.monotonic,
            next: None,
            failures: 0,
            health: Health::Starting,
            log: VecDeque::new(),
        };
        monitor.next = Some(now.monotonic + monitor.probe_interval(now));
        monitor
    }

    /// Creates a monitor for a run that the previous daemon started. The saved health status applies until the first
    /// probe, which is due immediately.
    pub fn adopt(check: Check, saved: Health, now: Now) -> Self {
        let health = if saved == Health::None { Health::Starting } else { saved };
        Self { next: Some(now.monotonic), health, ..Self::new(check, now) }
    }

    /// Returns the current health status.
    pub fn health(&self) -> Health {
        self.health
    }

    /// Returns the number of consecutive failed probes, excluding those ignored during the start period.
    pub fn failures(&self) -> u32 {
        self.failures
    }

    /// Returns the most recent probe results, oldest first.
    pub fn log(&self) -> impl Iterator<Item = &Probe> {
        self.log.iter()
    }

    /// Returns a message that says the health check is failing, followed by the last line of the latest probe's output.
    pub fn failure_message(&self) -> ErrorText {
        let last_line = self.log.back().and_then(|probe| probe.output.trim().lines().last()).unwrap_or_default();
        let detail: String = last_line.chars().take(MAX_REPORTED_CHARS).collect();
        ErrorText::with_detail("its health check fails", &detail)
    }

    /// Returns the time at which [`begin`](Self::begin) should next be called.
    pub fn deadline(&self) -> Option<Duration> {
        self.next
    }

    /// Returns the check to run if a probe is due. The caller must pass the result to [`finish`](Self::finish).
    pub fn begin(&mut self, now: Now) -> Option<Check> {
        self.next.filter(|next| *next <= now.monotonic)?;
        self.next = None;
        Some(self.check.clone())
    }

    /// Records a probe's result and schedules the next probe.
    pub fn finish(&mut self, probe: Probe, now: Now) {
        let began = Now { monotonic: now.monotonic.saturating_sub(probe.end.since(probe.start)), ..now };
        if probe.exit_code == 0 {
            self.failures = 0;
            self.health = Health::Healthy;
        } else if self.health != Health::Starting || !self.in_start_period(began) {
            self.failures = self.failures.saturating_add(1);
            if self.failures >= self.check.retries {
                self.health = Health::Unhealthy;
            }
        }

        if self.log.len() == LOG_LEN {
            self.log.pop_front();
        }

        self.log.push_back(probe);
        self.next = Some(now.monotonic + self.probe_interval(now));
    }

    /// Schedules the next probe without recording a result, for a probe that was inconclusive.
    pub fn postpone(&mut self, now: Now) {
        self.next = Some(now.monotonic + self.probe_interval(now));
    }

    fn in_start_period(&self, now: Now) -> bool {
        now.monotonic.saturating_sub(self.started) < self.check.start_period
    }

    fn probe_interval(&self, now: Now) -> Duration {
        if self.health == Health::Starting && self.in_start_period(now) {
            self.check.start_interval
        } else {
            self.check.interval
        }
    }
}

/// Converts a probe's output to a string, replacing what exceeds [`OUTPUT_MAX`] bytes with `...`.
pub fn truncate_output(output: &[u8]) -> String {
    let ellipsis = if output.len() > OUTPUT_MAX { "..." } else { "" };
    format!("{}{ellipsis}", String::from_utf8_lossy(&output[..output.len().min(OUTPUT_MAX)]))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn now(seconds: u64) -> Now {
        Now { monotonic: Duration::from_secs(seconds), wall: Timestamp(1) }
    }

    fn probe(exit_code: i32) -> Probe {
        Probe { start: Timestamp(1), end: Timestamp(1), exit_code, output: String::new() }
    }

    fn check(start_period: u64) -> Check {
        let spec = Healthcheck {
            test: Some(HealthTest::Shell("true".into())),
            interval: Some(Duration::from_secs(10)),
            start_period: Some(Duration::from_secs(start_period)),
            ..Healthcheck::default()
        };
        Check::resolve(Some(&spec), None).unwrap()
    }

    #[test]
    fn spec_overrides_image_and_docker_defaults() {
        let check = check(0);
        assert_eq!(check.args, ["/bin/sh", "-c", "true"]);
        assert_eq!((check.timeout, check.retries), (DEFAULT_TIMEOUT, 3));
        let image = Healthcheck {
            test: Some(HealthTest::Exec(vec!["a".into()])),
            interval: Some(Duration::from_secs(5)),
            retries: Some(7),
            ..Healthcheck::default()
        };

        let zero = Healthcheck { interval: Some(Duration::ZERO), retries: Some(0), ..Healthcheck::default() };
        let filled = Check::resolve(Some(&zero), Some(&image)).unwrap();
        assert_eq!((filled.interval, filled.retries), (Duration::from_secs(5), 7));
        let off = Healthcheck { test: Some(HealthTest::Disabled), ..Healthcheck::default() };
        assert_eq!(Check::resolve(None, Some(&image)).unwrap().args, ["a"]);
        assert_eq!(Check::resolve(Some(&off), Some(&image)), None);
        assert_eq!(Check::resolve(None, None), None);
    }

    #[test]
    fn unhealthy_after_consecutive_failures() {
        let mut monitor = Monitor::new(check(0), now(0));
        assert_eq!(monitor.begin(now(9)), None);
        for (at, code, health) in [
            (10, 1, Health::Starting),
            (20, 1, Health::Starting),
            (30, 0, Health::Healthy),
            (40, 1, Health::Healthy),
            (50, 1, Health::Healthy),
            (60, 1, Health::Unhealthy),
            (70, 0, Health::Healthy),
        ] {
            assert!(monitor.begin(now(at)).is_some(), "{at}");
            assert_eq!(monitor.deadline(), None);
            monitor.finish(probe(code), now(at));
            assert_eq!(monitor.health(), health, "{at}");
        }
        assert_eq!(monitor.log().count(), LOG_LEN);
    }

    #[test]
    fn failures_in_the_start_period_do_not_count() {
        let mut monitor = Monitor::new(check(60), now(0));
        for at in (5..60).step_by(5) {
            assert!(monitor.begin(now(at)).is_some(), "{at}");
            monitor.finish(probe(1), now(at));
        }
        assert_eq!((monitor.health(), monitor.failures()), (Health::Starting, 0));
        for at in [60, 70, 80] {
            assert!(monitor.begin(now(at)).is_some(), "{at}");
            monitor.finish(probe(1), now(at));
        }
        assert_eq!((monitor.health(), monitor.failures()), (Health::Unhealthy, 3));
    }

    #[test]
    fn health_survives_daemon_restart_and_is_probed_immediately() {
        let mut monitor = Monitor::adopt(check(0), Health::Healthy, now(100));
        assert_eq!(monitor.health(), Health::Healthy);
        assert!(monitor.begin(now(100)).is_some());
    }
}
