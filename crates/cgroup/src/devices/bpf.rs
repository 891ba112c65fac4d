//! Loads and replaces the device filter of a cgroup v2 (bpf(2)).

use std::fs::File;
use std::io;
use std::os::fd::{AsRawFd, FromRawFd, OwnedFd};
use std::path::Path;

use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

use super::filter::{Instruction, compile};
use super::rule::Policy;
use crate::error::{Error, Result};

const BPF_PROG_LOAD: i32 = 5;
const BPF_PROG_ATTACH: i32 = 8;
const BPF_PROG_DETACH: i32 = 9;
const BPF_PROG_GET_FD_BY_ID: i32 = 13;
const BPF_PROG_QUERY: i32 = 16;
const BPF_PROG_TYPE_CGROUP_DEVICE: u32 = 15;
const BPF_CGROUP_DEVICE: u32 = 6;
const BPF_F_ALLOW_MULTI: u32 = 2;
const BPF_CGROUP_MAX_PROGS: u32 = 64;

/// Makes the cgroup `dir` enforce `policy`. The old filters are detached last, so the cgroup is never unrestricted.
pub fn apply(dir: &Path, policy: &Policy) -> Result<()> {
    let group = File::open(dir).map_err(Error::io("open cgroup", dir))?;
    let old = if policy.allows_everything() {
        // A privileged container also runs on a kernel without cgroup BPF.
        attached(&group).unwrap_or_default()
    } else {
        let filter = load_beyond_limit(&compile(policy)).map_err(Error::DeviceFilter)?;
        let old = attached(&group).map_err(Error::io("list the device filters of", dir))?;
        change(BPF_PROG_ATTACH, &group, &filter, BPF_F_ALLOW_MULTI)
            .map_err(Error::io("attach a device filter to", dir))?;
        old
    };

    for filter in old {
        change(BPF_PROG_DETACH, &group, &filter, 0).map_err(Error::io("detach a device filter from", dir))?;
    }
    Ok(())
}

/// The leading fields of `union bpf_attr` for `BPF_PROG_LOAD`. The kernel treats the omitted fields as zero.
#[repr(C)]
struct ProgLoadAttr {
    kind: u32,
    count: u32,
    instructions: u64,
    licence: u64,
    log_level: u32,
    log_size: u32,
    log: u64,
    kernel_version: u32,
    flags: u32,
}

/// `union bpf_attr` for `BPF_PROG_ATTACH` and `BPF_PROG_DETACH`.
#[repr(C)]
struct ProgAttachAttr {
    target: u32,
    program: u32,
    kind: u32,
    flags: u32,
}

/// `union bpf_attr` for `BPF_PROG_QUERY`.
#[repr(C)]
struct ProgQueryAttr {
    target: u32,
    kind: u32,
    flags: [u32; 2],
    ids: u64,
    count: u32,
    /// Some kernels write to later fields, whatever size the caller states.
    rest: [u32; 9],
}

/// Linux 5.10 counts all programs of a user against `RLIMIT_MEMLOCK`, whose default has room for only a few.
fn load_beyond_limit(code: &[Instruction]) -> io::Result<OwnedFd> {
    match load(code) {
        Err(error) if error.raw_os_error() == Some(libc::EPERM) => {}
        loaded => return loaded,
    }

    let before = getrlimit(Resource::Memlock);
    setrlimit(Resource::Memlock, Rlimit { current: None, maximum: None })?;
    let loaded = load(code);
    // An exec would inherit the raised limit.
    setrlimit(Resource::Memlock, before)?;
    loaded
}

fn load(code: &[Instruction]) -> io::Result<OwnedFd> {
    let mut attr = ProgLoadAttr {
        kind: BPF_PROG_TYPE_CGROUP_DEVICE,
        count: u32::try_from(code.len()).unwrap_or(u32::MAX),
        instructions: code.as_ptr() as u64,
        licence: c"Apache-2.0".as_ptr() as u64,
        log_level: 0,
        log_size: 0,
        log: 0,
        kernel_version: 0,
        flags: 0,
    };

    let fd = bpf(BPF_PROG_LOAD, &mut attr)?;
    // SAFETY: the kernel has just created this descriptor, so it has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Opens the filters that are attached to `group` itself.
fn attached(group: &File) -> io::Result<Vec<OwnedFd>> {
    let mut ids = [0_u32; BPF_CGROUP_MAX_PROGS as usize];
    let mut attr = ProgQueryAttr {
        target: group.as_raw_fd().unsigned_abs(),
        kind: BPF_CGROUP_DEVICE,
        flags: [0; 2],
        ids: ids.as_mut_ptr() as u64,
        count: BPF_CGROUP_MAX_PROGS,
        rest: [0; 9],
    };

    bpf(BPF_PROG_QUERY, &mut attr)?;
    ids.into_iter().take(attr.count as usize).map(open_program).collect()
}

fn open_program(mut id: u32) -> io::Result<OwnedFd> {
    let fd = bpf(BPF_PROG_GET_FD_BY_ID, &mut id)?;
    // SAFETY: the kernel has just created this descriptor, so it has no other owner.
    Ok(unsafe { OwnedFd::from_raw_fd(fd) })
}

/// Attaches or detaches `filter`.
fn change(command: i32, group: &File, filter: &OwnedFd, flags: u32) -> io::Result<()> {
    let mut attr = ProgAttachAttr {
        target: group.as_raw_fd().unsigned_abs(),
        program: filter.as_raw_fd().unsigned_abs(),
        kind: BPF_CGROUP_DEVICE,
        flags,
    };
    bpf(command, &mut attr).map(drop)
}

fn bpf<T>(command: i32, attr: &mut T) -> io::Result<i32> {
    let size = size_of::<T>();
    // SAFETY: bpf(2) accesses only the attribute struct and the memory that it points to. Both outlive the call.
    let result = unsafe { libc::syscall(libc::SYS_bpf, command, std::ptr::from_mut(attr), size) };
    if result < 0 { Err(io::Error::last_os_error()) } else { Ok(i32::try_from(result).unwrap_or(-1)) }
}
