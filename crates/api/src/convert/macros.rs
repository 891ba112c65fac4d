//! Conversions for messages whose fields have the same names and types in the model and on the wire.

use crate::{Error, types};

/// Generates conversions that copy the listed fields in both directions. An unlisted field on either side is a compile
/// error.
macro_rules! same_fields {
    ($($name:ident { $($field:ident),+ $(,)? })+) => {$(
        impl From<model::$name> for types::$name {
            fn from(model::$name { $($field),+ }: model::$name) -> Self {
                Self { $($field),+ }
            }
        }

        impl TryFrom<types::$name> for model::$name {
            type Error = Error;

            fn try_from(types::$name { $($field),+ }: types::$name) -> Result<Self, Error> {
                Ok(Self { $($field),+ })
            }
        }
    )+};
}

same_fields! {
    Ulimit { soft, hard }
    Device { source, target, permissions }
    DeviceRequest { driver, count, device_ids, capabilities, options }
    FileTarget { path, uid, gid, mode }
    VolumeSpec { labels, driver_opts, external }
    DeviceRate { path, rate }
    Reservations { nano_cpus, memory, generic }
    StackMember { stack, key }
    RaftMember { raft, address }
    RecordedSettings { snapshot_interval, keep_old_snapshots, log_entries_for_slow_followers, force_rotate }
    NodeConditions { disk_pressure, memory_pressure, mesh_unreachable, raft_stalled, disk_failed, peer_unreachable, cloned }
    ConfigSpec { name, labels, stack, data, template }
    RunRequest { stopped, restarts }
    VolumeUser { service, slot }
}
