//! Strategies for the settings of backups and standby copies.

use model::{BackupHooks, BackupMethod, BackupPolicy, DumpCommands, Failover, Retention, StandbyPolicy, VolumePolicy};

use super::*;

fn backup_method() -> BoxedStrategy<BackupMethod> {
    let dump = (texts(), texts()).prop_map(|(dump, restore)| BackupMethod::Dump(DumpCommands { dump, restore }));
    prop_oneof![Just(BackupMethod::Pause), Just(BackupMethod::Live), dump].boxed()
}

prop_compose! {
    pub fn backup_policy()(
        (target, schedule, timezone, max_pause) in (text(), text(), text(), duration()),
        (last, hourly, daily, weekly, monthly, yearly) in any::<(u32, u32, u32, u32, u32, u32)>(),
        (service, before, after, timeout) in (text(), text(), text(), duration()),
        (method, exclude) in (backup_method(), texts()),
    ) -> BackupPolicy {
        let keep = Retention { last, hourly, daily, weekly, monthly, yearly };
        let hooks = BackupHooks { service, before, after, timeout };
        BackupPolicy { target, schedule, timezone, keep, hooks, max_pause, method, exclude }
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
