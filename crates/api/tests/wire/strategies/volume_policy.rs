//! Strategies for the settings of backups and standby copies.

use model::{BackupHooks, BackupPolicy, Failover, Retention, StandbyPolicy, VolumePolicy};

use super::*;

prop_compose! {
    pub fn backup_policy()(
        (target, schedule, timezone, max_pause) in (text(), text(), text(), duration()),
        (last, hourly, daily, weekly, monthly, yearly) in any::<(u32, u32, u32, u32, u32, u32)>(),
        (service, before, after, timeout) in (text(), text(), text(), duration()),
    ) -> BackupPolicy {
        let keep = Retention { last, hourly, daily, weekly, monthly, yearly };
        let hooks = BackupHooks { service, before, after, timeout };
        BackupPolicy { target, schedule, timezone, keep, hooks, max_pause }
    }
}

prop_compose! {
    pub fn standby_policy()(
        (interval, max_loss, max_pause) in (duration(), maybe(duration()), duration()),
        failover in one_of(&[Failover::Manual, Failover::Auto]),
    ) -> StandbyPolicy {
        StandbyPolicy { interval, failover, max_loss, max_pause }
    }
}

pub fn volume_policies() -> BoxedStrategy<BTreeMap<String, VolumePolicy>> {
    let parts = (maybe(backup_policy()), maybe(standby_policy()));
    btree_map(text(), parts.prop_map(|(backup, standby)| VolumePolicy { backup, standby }), 0..3).boxed()
}
