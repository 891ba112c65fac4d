//! Conversions for CPU, memory, process and block I/O limits.

use super::{from_wire_list, or_default, to_wire_list};
use crate::{Error, types};

/// Generates both conversions from one list of identical fields. A field that is missing from the list is a compile
/// error.
macro_rules! limits {
    ($($same:ident),*) => {
        impl From<model::Limits> for types::Limits {
            fn from(limits: model::Limits) -> Self {
                let model::Limits { $($same,)* block_io } = limits;
                let block_io = (block_io != model::BlockIo::default()).then(|| block_io.into());
                Self { $($same,)* block_io }
            }
        }

        impl TryFrom<types::Limits> for model::Limits {
            type Error = Error;

            fn try_from(limits: types::Limits) -> Result<Self, Error> {
                let types::Limits { $($same,)* block_io } = limits;
                Ok(Self { $($same,)* block_io: or_default(block_io)? })
            }
        }
    };
}

limits!(
    nano_cpus,
    cpu_shares,
    cpuset,
    memory,
    memory_swap,
    pids,
    cpu_period,
    cpu_quota,
    cpu_rt_period,
    cpu_rt_runtime,
    cpuset_mems,
    memory_swappiness,
    oom_kill_disable
);

impl From<model::BlockIo> for types::BlockIo {
    fn from(block_io: model::BlockIo) -> Self {
        let model::BlockIo { weight, weight_devices, read_bps, write_bps, read_iops, write_iops } = block_io;
        Self {
            weight: weight.map(u32::from),
            weight_devices: to_wire_list(weight_devices),
            read_bps: to_wire_list(read_bps),
            write_bps: to_wire_list(write_bps),
            read_iops: to_wire_list(read_iops),
            write_iops: to_wire_list(write_iops),
        }
    }
}

impl TryFrom<types::BlockIo> for model::BlockIo {
    type Error = Error;

    fn try_from(block_io: types::BlockIo) -> Result<Self, Error> {
        let types::BlockIo { weight, weight_devices, read_bps, write_bps, read_iops, write_iops } = block_io;
        let narrow = |weight: u32| u16::try_from(weight).map_err(|_| Error::invalid("block_io.weight", weight));
        Ok(Self {
            weight: weight.map(narrow).transpose()?,
            weight_devices: from_wire_list(weight_devices)?,
            read_bps: from_wire_list(read_bps)?,
            write_bps: from_wire_list(write_bps)?,
            read_iops: from_wire_list(read_iops)?,
            write_iops: from_wire_list(write_iops)?,
        })
    }
}
