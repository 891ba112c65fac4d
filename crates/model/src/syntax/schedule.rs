//! The schedule of a job, and the times at which it occurs.

use std::str::FromStr;
use std::time::Duration;

use croner::Cron;
use croner::parser::{CronParser, FixedTimeRule};
use jiff::ZonedDateTime;
use jiff::tz::{TimeZone, TimeZoneDatabase};
use serde::{Deserialize, Serialize};

use crate::Timestamp;

/// The maximum length of a cron expression or a time zone name, in bytes.
const MAX_TEXT: usize = 256;

/// When a job runs (`deploy.x-orca-schedule`).
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Schedule {
    /// Five cron fields, six with leading seconds, or a name such as `@daily`.
    pub cron: String,
    /// An IANA time zone name.
    pub timezone: String,
    pub overlap: OverlapPolicy,
    /// How long after its scheduled time a run may still start. `None` means no limit.
    pub deadline: Option<Duration>,
    /// How long a run may take before it is stopped. `None` means no limit.
    pub timeout: Option<Duration>,
    /// The number of finished runs to keep, with their containers and logs.
    pub history: u32,
}

/// What happens when a run is due while the previous run is still in progress.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum OverlapPolicy {
    /// Do not start the new run.
    #[default]
    Skip,
    /// Start the new run afterwards. At most one run waits.
    Queue,
    /// Stop the previous run, then start the new run.
    Replace,
}

impl OverlapPolicy {
    /// Returns the name that users write.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Skip => "skip",
            Self::Queue => "queue",
            Self::Replace => "replace",
        }
    }
}

impl FromStr for OverlapPolicy {
    type Err = ScheduleError;

    fn from_str(text: &str) -> Result<Self, ScheduleError> {
        let found = [Self::Skip, Self::Queue, Self::Replace].into_iter().find(|policy| policy.as_str() == text);
        found.ok_or_else(|| invalid("overlap", format!("{text:?} must be one of skip, queue, replace")))
    }
}

/// An invalid setting of a [`Schedule`].
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct ScheduleError {
    /// The name of the field.
    pub key: &'static str,
    pub reason: String,
}

fn invalid(key: &'static str, reason: String) -> ScheduleError {
    ScheduleError { key, reason }
}

impl Schedule {
    /// The upper limit of [`history`](Self::history).
    pub const MAX_HISTORY: u32 = 100;

    /// The names of the settings.
    pub const KEYS: [&str; 6] = ["cron", "timezone", "overlap", "deadline", "timeout", "history"];

    /// Creates a schedule in UTC with the default settings. Does not validate `cron`.
    pub fn new(cron: impl Into<String>) -> Self {
        let cron = cron.into();
        let timezone = "UTC".into();
        Self { cron, timezone, overlap: OverlapPolicy::Skip, deadline: None, timeout: None, history: 5 }
    }

    /// Changes the setting `key`. The caller must [validate](Self::validate) the schedule.
    ///
    /// # Errors
    /// Returns a description of the expected key or value.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        let duration = || crate::duration::parse_with_days(value).map_err(|error| error.to_string());
        match key {
            "cron" => self.cron = value.into(),
            "timezone" => self.timezone = value.into(),
            "overlap" => self.overlap = value.parse::<OverlapPolicy>().map_err(|error| error.reason)?,
            "deadline" => self.deadline = Some(duration()?),
            "timeout" => self.timeout = Some(duration()?),
            // Validation rejects 0, and names the range.
            "history" => self.history = value.parse().unwrap_or(0),
            _ => return Err(format!("unknown setting: expected one of {}", Self::KEYS.join(", "))),
        }
        Ok(())
    }

    /// Validates all settings. The result depends on this release's parser and time zone database.
    ///
    /// # Errors
    /// Returns the first invalid setting. An expression that matches no time is invalid.
    pub fn validate(&self) -> Result<(), ScheduleError> {
        let Timetable { cron, zone } = self.timetable()?;
        // The parser searches until the year 5000. Starting shortly before that bounds the work, and still covers the
        // 28 years in which dates and weekdays repeat.
        let start = jiff::civil::date(4970, 1, 1).to_zoned_datetime(zone);
        if start.is_ok_and(|start| cron.find_next_occurrence(&start, true).is_ok()) {
            return Ok(());
        }
        Err(invalid("cron", format!("cron expression {:?} never matches: check the day and the month", self.cron)))
    }

    /// Checks the sizes and ranges of the settings. All releases agree on the result.
    ///
    /// # Errors
    /// Returns the first setting that is out of range.
    pub fn check_limits(&self) -> Result<(), ScheduleError> {
        for (key, text) in [("cron", &self.cron), ("timezone", &self.timezone)] {
            if text.len() > MAX_TEXT || !text.bytes().all(|byte| byte.is_ascii_graphic() || b" \t".contains(&byte)) {
                return Err(invalid(key, format!("{key} must be one line of at most {MAX_TEXT} ASCII characters")));
            }
        }

        for (key, limit) in [("deadline", self.deadline), ("timeout", self.timeout)] {
            if limit.is_some_and(|limit| limit < Duration::from_secs(1)) {
                return Err(invalid(key, format!("the {key} must be at least 1s")));
            }
        }

        if !(1..=Self::MAX_HISTORY).contains(&self.history) {
            return Err(invalid("history", format!("the history must be from 1 to {} runs", Self::MAX_HISTORY)));
        }
        Ok(())
    }

    /// Parses the expression, and looks the time zone up in the bundled database. The host's database is never read.
    ///
    /// # Errors
    /// Returns the first invalid setting.
    pub fn timetable(&self) -> Result<Timetable, ScheduleError> {
        self.check_limits()?;
        let Self { cron, timezone, .. } = self;
        let cron =
            parse_cron(cron).map_err(|why| invalid("cron", format!("invalid cron expression {cron:?}: {why}")))?;
        let zone = TimeZoneDatabase::bundled().get(timezone).map_err(|_| {
            invalid("timezone", format!("unknown time zone {timezone:?}: use an IANA name such as Europe/Berlin"))
        })?;
        Ok(Timetable { cron, zone })
    }
}

impl std::fmt::Display for Schedule {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "{} ({})", self.cron, self.timezone)
    }
}

fn parse_cron(text: &str) -> Result<Cron, String> {
    let parser = CronParser::builder().fixed_time_rule(FixedTimeRule::NoWildcard).sloppy_ranges(true).build();
    if text.contains("TZ=") {
        return Err("the time zone is a separate setting".into());
    }
    if text.contains('@') {
        return parser.parse(text).map_err(|_| "the names are @hourly, @daily, @weekly, @monthly and @yearly".into());
    }

    match text.split_whitespace().count() {
        5 | 6 => parser.parse(text).map_err(|error| {
            let reason = error.to_string();
            let reason = reason.trim_start_matches("Component error: ").trim_end_matches('.');
            format!("{reason} (the fields are minute 0-59, hour 0-23, day 1-31, month 1-12 and weekday 0-7)")
        }),
        count => Err(format!("expected the 5 fields MINUTE HOUR DAY MONTH WEEKDAY, found {count}")),
    }
}

/// The occurrences of a schedule.
///
/// As in Vixie cron, a fixed time of day occurs once when daylight saving time changes: at the end of a skipped hour,
/// and in the first pass of a repeated hour. An expression with `*` or a step in its time follows the local clock.
#[derive(Debug, Clone)]
pub struct Timetable {
    cron: Cron,
    zone: TimeZone,
}

impl Timetable {
    /// Returns the first occurrence after `time`.
    pub fn after(&self, time: Timestamp) -> Option<Timestamp> {
        from_zoned(&self.cron.find_next_occurrence(&self.zoned(time), false).ok()?).filter(|next| *next > time)
    }

    /// Returns the last occurrence at or before `time`.
    pub fn at_or_before(&self, time: Timestamp) -> Option<Timestamp> {
        from_zoned(&self.cron.find_previous_occurrence(&self.zoned(time), true).ok()?).filter(|last| *last <= time)
    }

    /// Formats a time in the schedule's time zone, such as `2027-01-31 03:00:00 CET`.
    pub fn format(&self, time: Timestamp) -> String {
        self.zoned(time).strftime("%Y-%m-%d %H:%M:%S %Z").to_string()
    }

    /// Returns a key for each of the hour, day, ISO week, month and year that contain `time` in the time zone.
    pub fn periods(&self, time: Timestamp) -> [String; 5] {
        let zoned = self.zoned(time);
        ["%Y-%m-%d %H %z", "%Y-%m-%d", "%G-%V", "%Y-%m", "%Y"].map(|format| zoned.strftime(format).to_string())
    }

    fn zoned(&self, time: Timestamp) -> ZonedDateTime {
        Timestamp(time.unix_seconds().saturating_mul(1_000_000_000)).to_jiff().to_zoned_datetime(self.zone.clone())
    }
}

fn from_zoned(time: &ZonedDateTime) -> Option<Timestamp> {
    time.timestamp().as_second().checked_mul(1_000_000_000).map(Timestamp)
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the next three occurrences as `MM-DD HH:MM` in UTC, and checks that searching backwards agrees.
    fn occurrences(cron: &str, timezone: &str, from: &str) -> String {
        let table = Schedule { timezone: timezone.into(), ..Schedule::new(cron) }.timetable().unwrap();
        let from = crate::rfc3339::parse(format!("{from}:00.5Z").as_bytes()).unwrap();
        let times: Vec<_> = std::iter::successors(table.after(from), |at| table.after(*at)).take(3).collect();
        for pair in times.windows(2) {
            assert_eq!(table.at_or_before(Timestamp(pair[1].0 - 1)), Some(pair[0]), "{cron}");
        }
        times.iter().map(|at| at.to_utc().strftime("%m-%d %H:%M").to_string()).collect::<Vec<_>>().join(", ")
    }

    #[test]
    fn fixed_times_occur_once_when_daylight_saving_time_changes() {
        for (cron, zone, from, expected) in [
            ("30 2 * * *", "Europe/Berlin", "2027-03-27T00:00", "03-27 01:30, 03-28 01:00, 03-29 00:30"),
            ("30 2 * * *", "Europe/Berlin", "2027-10-30T00:00", "10-30 00:30, 10-31 00:30, 11-01 01:30"),
            ("30 2 * * *", "Europe/Berlin", "2027-10-31T01:10", "11-01 01:30, 11-02 01:30, 11-03 01:30"),
            ("0 2,14 * * *", "Europe/Berlin", "2027-10-30T20:00", "10-31 00:00, 10-31 13:00, 11-01 01:00"),
            ("@daily", "America/Sao_Paulo", "2018-11-03T00:00", "11-03 03:00, 11-04 03:00, 11-05 02:00"),
        ] {
            assert_eq!(occurrences(cron, zone, from), expected, "{cron} from {from}");
        }
    }

    #[test]
    fn hourly_schedules_keep_their_interval_when_daylight_saving_time_changes() {
        for day in ["03-28", "10-31"] {
            let found = occurrences("30 * * * *", "Europe/Berlin", &format!("2027-{day}T00:00"));
            assert_eq!(found, format!("{day} 00:30, {day} 01:30, {day} 02:30"));
        }
    }

    #[test]
    fn invalid_expressions_are_rejected_with_a_reason() {
        for (cron, reason) in [
            ("0 0 30 2 *", "never matches"),
            ("0 3 * *", "found 4"),
            ("0 0 3 * * * 2020", "found 7"),
            ("60 * * * *", "invalid cron"),
            ("*/0 * * * *", "invalid cron"),
            ("@every 5m", "@hourly"),
            ("CRON_TZ=UTC 0 3 * * *", "separate setting"),
            ("0 3 * * \u{1b}", "ASCII"),
        ] {
            let error = Schedule::new(cron).validate().unwrap_err();
            assert!(error.reason.contains(reason), "{cron}: {error}");
        }

        for cron in ["0 0 29 2 *", "0 0 * 2 MON#5", "0/5 * * * *", "*/2 * * * * *", "0 0 L * *"] {
            assert_eq!(Schedule::new(cron).validate(), Ok(()));
        }
    }
}
