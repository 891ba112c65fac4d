//! The policies as keys and values, for Compose files, flags and labels. Each value's bounds are checked as it is set.

use std::ops::RangeInclusive;
use std::time::Duration;

use super::{BackupHooks, BackupPolicy, Failover, Retention, StandbyPolicy, VolumePolicy};
use crate::duration::format_duration;
use crate::{Schedule, check_object_name};

pub(super) const COMMAND_MAX_BYTES: usize = 4096;
const PAUSES: RangeInclusive<Duration> = Duration::from_millis(1)..=Duration::from_secs(600);
/// The range of a hook's timeout and of a standby's interval.
const PERIODS: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(86_400);
const LOSSES: RangeInclusive<Duration> = Duration::from_secs(1)..=Duration::from_secs(30 * 86_400);

impl VolumePolicy {
    /// Returns the Compose key and the settings of each part that is set.
    pub fn sections(&self) -> impl Iterator<Item = (&'static str, Vec<(String, String)>)> {
        let backup = self.backup.as_ref().map(|policy| (super::BACKUP_ATTRIBUTE, policy.settings()));
        backup.into_iter().chain(self.standby.map(|policy| (super::STANDBY_ATTRIBUTE, policy.settings())))
    }
}

impl BackupPolicy {
    /// The names of the settings, apart from [`Self::LIST_KEYS`] and `keep_PERIOD` for each of [`Retention::KEYS`].
    pub const KEYS: [&str; 9] =
        ["target", "schedule", "timezone", "before", "after", "service", "timeout", "pause", "max_pause"];

    /// The settings that may contain a password.
    pub const COMMAND_KEYS: [&str; 4] = ["before", "after", "dump", "restore"];

    /// Changes the setting `key`. The caller must [validate](Self::validate) the complete policy.
    ///
    /// # Errors
    /// Returns a description of the expected key or value.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        if let Some(period) = key.strip_prefix("keep_") {
            return self.keep.set(period, value);
        }

        let checked = |schedule: Schedule| schedule.validate().map(|()| value.to_owned()).map_err(|error| error.reason);
        match key {
            "target" => self.target = parse_name("backup target", value)?,
            "schedule" => self.schedule = checked(Schedule { cron: value.into(), ..self.to_schedule() })?,
            "timezone" => self.timezone = checked(Schedule { timezone: value.into(), ..self.to_schedule() })?,
            "before" => self.hooks.before = parse_command(value)?,
            "after" => self.hooks.after = parse_command(value)?,
            "service" if value.is_empty() => self.hooks.service.clear(),
            "service" => self.hooks.service = parse_name("service", value)?,
            "timeout" => self.hooks.timeout = parse_duration(value, PERIODS)?,
            "max_pause" => self.max_pause = parse_duration(value, PAUSES)?,
            "pause" => self.set_pause(value)?,
            _ if Self::LIST_KEYS.contains(&key) => self.set_words(key, value)?,
            _ => {
                let keys = [&Self::KEYS[..], &Self::LIST_KEYS[..]].concat();
                return Err(format!("{}, or a count such as keep_daily", unknown(&keys)));
            }
        }
        Ok(())
    }

    /// Returns the settings as [`set`](Self::set) takes them, without unused hooks and counts of 0.
    pub fn settings(&self) -> Vec<(String, String)> {
        let Self { target, schedule, timezone, keep, hooks, max_pause, method: _, exclude: _ } = self;
        let BackupHooks { service, before, after, timeout } = hooks;

        let mut settings = vec![pair("target", target), pair("schedule", schedule), pair("timezone", timezone)];
        settings.extend(keep.named_counts().map(|(period, count)| (format!("keep_{period}"), count.to_string())));
        if *hooks != BackupHooks::default() {
            let texts = [pair("before", before), pair("after", after), pair("service", service)];
            settings.extend(texts.into_iter().filter(|(_, text)| !text.is_empty()));
            settings.push(pair("timeout", &format_duration(*timeout)));
        }

        settings.push(pair("max_pause", &format_duration(*max_pause)));
        settings.extend(self.method_settings());
        settings
    }

    /// Validates all settings. As for a [`Schedule`], the result depends on this release's time zone database.
    ///
    /// # Errors
    /// Names the first invalid setting.
    pub fn validate(&self) -> Result<(), String> {
        if self.target.is_empty() {
            return Err("target is required: name a target from `orca backup target ls`".into());
        }

        let mut parsed = Self::new("");
        set_all(&self.settings(), |key, value| parsed.set(key, value))?;
        self.check_method()?;

        let total: u64 = self.keep.named_counts().map(|(_, count)| u64::from(count)).sum();
        if !(1..=u64::from(Retention::MAX)).contains(&total) {
            return Err(format!("the counts of keep add up to {total}: keep from 1 to {} backups", Retention::MAX));
        }
        Ok(())
    }
}

impl Retention {
    /// The names of the counts.
    pub const KEYS: [&str; 6] = ["last", "hourly", "daily", "weekly", "monthly", "yearly"];

    /// Changes the count `key`.
    ///
    /// # Errors
    /// Returns a description of the expected key or value.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        let count = match key {
            "last" => &mut self.last,
            "hourly" => &mut self.hourly,
            "daily" => &mut self.daily,
            "weekly" => &mut self.weekly,
            "monthly" => &mut self.monthly,
            "yearly" => &mut self.yearly,
            _ => return Err(unknown(&Self::KEYS)),
        };

        let parsed = value.parse::<u32>().ok().filter(|count| *count <= Self::MAX);
        *count = parsed.ok_or_else(|| format!("expected a number of backups from 0 to {}", Self::MAX))?;
        Ok(())
    }

    /// Returns the counts that are not 0.
    fn named_counts(self) -> impl Iterator<Item = (&'static str, u32)> {
        let Self { last, hourly, daily, weekly, monthly, yearly } = self;
        Self::KEYS.into_iter().zip([last, hourly, daily, weekly, monthly, yearly]).filter(|(_, count)| *count > 0)
    }
}

impl StandbyPolicy {
    /// The names of the settings.
    pub const KEYS: [&str; 4] = ["interval", "failover", "max_loss", "max_pause"];

    /// Changes the setting `key`. An empty `max_loss` restores its default.
    ///
    /// # Errors
    /// Returns a description of the expected key or value.
    pub fn set(&mut self, key: &str, value: &str) -> Result<(), String> {
        match (key, value) {
            ("interval", _) => self.interval = parse_duration(value, PERIODS)?,
            ("failover", "manual") => self.failover = Failover::Manual,
            ("failover", "auto") => self.failover = Failover::Auto,
            ("failover", _) => return Err("expected manual or auto".into()),
            ("max_loss", "") => self.max_loss = None,
            ("max_loss", _) => self.max_loss = Some(parse_duration(value, LOSSES)?),
            ("max_pause", _) => self.max_pause = parse_duration(value, PAUSES)?,
            _ => return Err(unknown(&Self::KEYS)),
        }
        Ok(())
    }

    /// Returns the settings as [`set`](Self::set) takes them.
    pub fn settings(&self) -> Vec<(String, String)> {
        let Self { interval, failover, max_loss, max_pause } = *self;
        let failover = match failover {
            Failover::Manual => "manual",
            Failover::Auto => "auto",
        };

        let mut settings = vec![pair("interval", &format_duration(interval)), pair("failover", failover)];
        settings.extend(max_loss.map(|limit| pair("max_loss", &format_duration(limit))));
        settings.push(pair("max_pause", &format_duration(max_pause)));
        settings
    }

    /// Validates all settings.
    ///
    /// # Errors
    /// Names the first invalid setting.
    pub fn validate(&self) -> Result<(), String> {
        let mut parsed = Self::default();
        set_all(&self.settings(), |key, value| parsed.set(key, value))
    }
}

/// The value of a flag or label, such as `volume=data,target=offsite,keep-daily=7`.
pub struct VolumeSettings {
    /// The volume's name as in the service's mounts.
    pub volume: String,
    settings: Vec<(String, String)>,
}

impl VolumeSettings {
    /// Parses comma-separated pairs, or `true` for none. `select` resolves the value of `volume`, if there is one.
    pub(crate) fn parse_with(
        text: &str,
        select: impl FnOnce(Option<&str>) -> Result<String, String>,
    ) -> Result<Self, String> {
        let fields = if text == "true" { Ok(Vec::new()) } else { crate::csv::fields(text) };
        let mut volume = None;
        let mut settings = Vec::new();
        for field in fields.map_err(|error| error.to_string())? {
            let expected = "expected KEY=VALUE pairs; put a pair that contains a comma in double quotes";
            let (key, value) = field.split_once('=').ok_or(expected)?;
            match key.trim() {
                "volume" if volume.is_some() => return Err("each volume needs its own flag or label".into()),
                "volume" => volume = Some(value.trim().to_owned()),
                key => settings.push(pair(&key.replace('-', "_"), value.trim())),
            }
        }

        Ok(Self { volume: select(volume.as_deref())?, settings })
    }

    /// Applies the settings to `current`. In a new policy, any count replaces the whole default retention.
    ///
    /// # Errors
    /// Names the first invalid setting.
    pub fn backup(&self, current: Option<BackupPolicy>) -> Result<BackupPolicy, String> {
        let has_count = self.settings.iter().any(|(key, _)| key.starts_with("keep_"));
        let keep = if has_count { Retention::default() } else { Retention::DEFAULT };
        let mut policy = current.unwrap_or_else(|| BackupPolicy { keep, ..BackupPolicy::new("") });

        set_all(&self.settings, |key, value| policy.set(key, value))?;
        policy.validate()?;
        Ok(policy)
    }

    /// Applies the settings to `current`, or to the defaults.
    ///
    /// # Errors
    /// Names the first invalid setting.
    pub fn standby(&self, current: Option<StandbyPolicy>) -> Result<StandbyPolicy, String> {
        let mut policy = current.unwrap_or_default();
        set_all(&self.settings, |key, value| policy.set(key, value))?;
        Ok(policy)
    }
}

fn set_all(settings: &[(String, String)], mut set: impl FnMut(&str, &str) -> Result<(), String>) -> Result<(), String> {
    settings.iter().try_for_each(|(key, value)| set(key, value).map_err(|reason| format!("{key}: {reason}")))
}

pub(super) fn pair(key: &str, value: &str) -> (String, String) {
    (key.to_owned(), value.to_owned())
}

fn unknown(keys: &[&str]) -> String {
    format!("unknown setting: expected one of {}", keys.join(", "))
}

fn parse_name(kind: &'static str, text: &str) -> Result<String, String> {
    check_object_name(kind, text).map_err(|error| error.to_string())?;
    Ok(text.to_owned())
}

fn parse_command(text: &str) -> Result<String, String> {
    if text.len() > COMMAND_MAX_BYTES || text.contains('\0') {
        return Err(format!("expected at most {COMMAND_MAX_BYTES} bytes of text; put a longer script in a config"));
    }
    Ok(text.to_owned())
}

fn parse_duration(text: &str, range: RangeInclusive<Duration>) -> Result<Duration, String> {
    let duration = crate::duration::parse_with_days(text).ok().filter(|duration| range.contains(duration));
    duration.ok_or_else(|| {
        format!("expected a duration from {} to {}", format_duration(*range.start()), format_duration(*range.end()))
    })
}
