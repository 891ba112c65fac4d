//! Block I/O limits.

use std::collections::BTreeMap;

use model::{BlockIo, ContainerSpec, DeviceRate, Setting};
use oci_spec::runtime::{
    LinuxBlockIo, LinuxBlockIoBuilder, LinuxThrottleDevice, LinuxThrottleDeviceBuilder, LinuxWeightDevice,
    LinuxWeightDeviceBuilder,
};

use super::invalid_spec;
use crate::Result;

/// The major and minor numbers of block devices, keyed by path.
pub type DeviceNumbers = BTreeMap<String, (i64, i64)>;

/// Returns the path of every device that has a block I/O limit.
pub fn devices(block_io: &BlockIo) -> impl Iterator<Item = &str> {
    let BlockIo { weight: _, weight_devices, read_bps, write_bps, read_iops, write_iops } = block_io;
    let all = [weight_devices, read_bps, write_bps, read_iops, write_iops];
    all.into_iter().flatten().map(|device| device.path.as_str())
}

/// Returns placeholder device numbers, so that the limits can be validated before the devices are looked up.
pub fn placeholder_numbers(spec: &ContainerSpec) -> DeviceNumbers {
    devices(&spec.resources.limits.block_io).map(|path| (path.to_owned(), (0, 0))).collect()
}

/// Converts block I/O limits to their OCI form.
pub fn limits(block_io: &BlockIo, numbers: &DeviceNumbers) -> Result<Option<LinuxBlockIo>> {
    if *block_io == BlockIo::default() {
        return Ok(None);
    }

    let weight = weight(block_io)?;
    let mut builder = LinuxBlockIoBuilder::default()
        .throttle_read_bps_device(throttles(&block_io.read_bps, numbers)?)
        .throttle_write_bps_device(throttles(&block_io.write_bps, numbers)?)
        .throttle_read_iops_device(throttles(&block_io.read_iops, numbers)?)
        .throttle_write_iops_device(throttles(&block_io.write_iops, numbers)?)
        .weight_device(weights(&block_io.weight_devices, numbers)?);

    if let Some(weight) = weight {
        builder = builder.weight(weight);
    }
    Ok(Some(builder.build()?))
}

fn weight(block_io: &BlockIo) -> Result<Option<u16>> {
    match block_io.weight.filter(|weight| *weight > 0) {
        Some(weight) if !(10..=1000).contains(&weight) => {
            Err(invalid_spec(Setting::BlkioWeight, weight, "expected a value from 10 to 1000"))
        }
        weight => Ok(weight),
    }
}

fn number(path: &str, numbers: &DeviceNumbers) -> Result<(i64, i64)> {
    numbers.get(path).copied().ok_or_else(|| invalid_spec(Setting::BlockDevice, path, "no such device"))
}

fn throttles(rates: &[DeviceRate], numbers: &DeviceNumbers) -> Result<Vec<LinuxThrottleDevice>> {
    let throttle = |limit: &DeviceRate| {
        let (major, minor) = number(&limit.path, numbers)?;
        if limit.rate == 0 {
            return Err(invalid_spec(Setting::BlockIoLimit, &limit.path, "the rate must not be 0"));
        }
        Ok(LinuxThrottleDeviceBuilder::default().major(major).minor(minor).rate(limit.rate).build()?)
    };
    rates.iter().map(throttle).collect()
}

fn weights(weights: &[DeviceRate], numbers: &DeviceNumbers) -> Result<Vec<LinuxWeightDevice>> {
    let weight = |limit: &DeviceRate| {
        let (major, minor) = number(&limit.path, numbers)?;
        let weight = u16::try_from(limit.rate).ok().filter(|weight| (10..=1000).contains(weight));
        let weight = weight
            .ok_or_else(|| invalid_spec(Setting::DeviceBlkioWeight, limit.rate, "expected a value from 10 to 1000"))?;
        Ok(LinuxWeightDeviceBuilder::default().major(major).minor(minor).weight(weight).build()?)
    };
    weights.iter().map(weight).collect()
}
