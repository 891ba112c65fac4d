//! Conversions for the settings of backups and standby copies.

use super::encoding::{Enum, Message, Nanos, OmitDefault, Optional, Required, messages};
use crate::{Error, types};

messages! {
    VolumePolicy as "volume_policy" { backup: Optional<Message>, standby: Optional<Message> }

    BackupPolicy as "backup_policy" {
        target, schedule, timezone, keep: Required, hooks: Required, max_pause: Nanos, method: OmitDefault, exclude,
    }

    DumpCommands as "dump_commands" { dump, restore }

    Retention as "retention" { last, hourly, daily, weekly, monthly, yearly }

    BackupHooks as "backup_hooks" { service, before, after, timeout: Nanos }

    StandbyPolicy as "standby_policy" { interval: Nanos, failover: Enum, max_loss: Optional<Nanos>, max_pause: Nanos }
}

impl From<model::BackupMethod> for types::BackupMethod {
    fn from(method: model::BackupMethod) -> Self {
        match method {
            model::BackupMethod::Pause => Self { is_live: false, dump: None },
            model::BackupMethod::Live => Self { is_live: true, dump: None },
            model::BackupMethod::Dump(commands) => Self { is_live: false, dump: Some(commands.into()) },
        }
    }
}

impl TryFrom<types::BackupMethod> for model::BackupMethod {
    type Error = Error;

    fn try_from(message: types::BackupMethod) -> Result<Self, Error> {
        match (message.is_live, message.dump) {
            (false, None) => Ok(Self::Pause),
            (true, None) => Ok(Self::Live),
            (false, Some(commands)) => Ok(Self::Dump(commands.try_into()?)),
            (true, Some(_)) => Err(Error::invalid("backup_method.is_live", "true together with a dump")),
        }
    }
}
