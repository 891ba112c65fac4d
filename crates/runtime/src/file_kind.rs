//! Checks the actual file system or device behind an open file, because a container can control what a path refers to.

use std::os::fd::AsFd;

use rustix::fs::{Dev, FileType, fstat, fstatfs, makedev};

/// `PROC_SUPER_MAGIC` from `linux/magic.h`.
pub const PROCFS: i128 = 0x9fa0;
/// `SYSFS_MAGIC` from `linux/magic.h`.
pub const SYSFS: i128 = 0x6265_6572;
/// `DEVPTS_SUPER_MAGIC` from `linux/magic.h`.
pub const DEVPTS: i128 = 0x1cd1;

/// Returns whether `file` is on a file system of type `magic`.
pub fn is_on_fs(file: impl AsFd, magic: i128) -> bool {
    fstatfs(file).is_ok_and(|status| i128::from(status.f_type) == magic)
}

/// Returns whether `file` is the null device (character device 1:3).
pub fn is_null_device(file: impl AsFd) -> bool {
    is_device(file, FileType::CharacterDevice, makedev(1, 3))
}

/// Returns whether `file` is the device with this type and these numbers.
pub fn is_device(file: impl AsFd, kind: FileType, numbers: Dev) -> bool {
    fstat(file).is_ok_and(|status| FileType::from_raw_mode(status.st_mode) == kind && status.st_rdev == numbers)
}
