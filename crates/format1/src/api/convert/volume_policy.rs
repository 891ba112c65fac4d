//! Conversions for the settings of backups and standby copies.

use super::encoding::{Encoding, Enum, Message, Nanos, Optional, Required, messages};
use crate::api::{Error, types};

messages! {
    VolumePolicy as "volume_policy" { backup: Optional<Message>, standby: Optional<Message> }

    BackupPolicy as "backup_policy" { target, schedule, timezone, keep: Required, hooks: Required, max_pause: Nanos }

    Retention as "retention" { last, hourly, daily, weekly, monthly, yearly }

    BackupHooks as "backup_hooks" { service, before, after, timeout: Nanos }

    StandbyPolicy as "standby_policy" { interval: Nanos, failover: Enum, max_loss: Optional<Nanos>, max_pause: Nanos }
}
