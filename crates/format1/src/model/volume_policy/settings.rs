//! The policies as keys and values, for Compose files, flags and labels. Each value's bounds are checked as it is set.

use super::{BackupHooks, BackupPolicy, Failover, Retention, StandbyPolicy, VolumePolicy};
use crate::model::duration::format_duration;

impl VolumePolicy {
    /// Returns the Compose key and the settings of each part that is set.
    pub fn sections(&self) -> impl Iterator<Item = (&'static str, Vec<(String, String)>)> {
        let backup = self.backup.as_ref().map(|policy| (super::BACKUP_ATTRIBUTE, policy.settings()));
        backup.into_iter().chain(self.standby.map(|policy| (super::STANDBY_ATTRIBUTE, policy.settings())))
    }
}

impl BackupPolicy {
    /// The settings that may contain a password.
    pub const COMMAND_KEYS: [&str; 2] = ["before", "after"];

    /// Returns the settings as [`set`](Self::set) takes them, without unused hooks and counts of 0.
    pub fn settings(&self) -> Vec<(String, String)> {
        let Self { target, schedule, timezone, keep, hooks, max_pause } = self;
        let BackupHooks { service, before, after, timeout } = hooks;

        let mut settings = vec![pair("target", target), pair("schedule", schedule), pair("timezone", timezone)];
        settings.extend(keep.named_counts().map(|(period, count)| (format!("keep_{period}"), count.to_string())));
        if *hooks != BackupHooks::default() {
            let texts = [pair("before", before), pair("after", after), pair("service", service)];
            settings.extend(texts.into_iter().filter(|(_, text)| !text.is_empty()));
            settings.push(pair("timeout", &format_duration(*timeout)));
        }

        settings.push(pair("max_pause", &format_duration(*max_pause)));
        settings
    }
}

impl Retention {
    /// The names of the counts.
    pub const KEYS: [&str; 6] = ["last", "hourly", "daily", "weekly", "monthly", "yearly"];

    /// Returns the counts that are not 0.
    fn named_counts(self) -> impl Iterator<Item = (&'static str, u32)> {
        let Self { last, hourly, daily, weekly, monthly, yearly } = self;
        Self::KEYS.into_iter().zip([last, hourly, daily, weekly, monthly, yearly]).filter(|(_, count)| *count > 0)
    }
}

impl StandbyPolicy {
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
}

fn pair(key: &str, value: &str) -> (String, String) {
    (key.to_owned(), value.to_owned())
}
