//! The limits and priorities that belong to a process and not to its cgroup.

use nix::errno::Errno;
use nix::sched::{CpuSet, sched_setaffinity};
use nix::sys::resource::{Resource, getrlimit, setrlimit};
use nix::unistd::Pid;
use oci_spec::runtime::{
    IOPriorityClass, LinuxIOPriority, LinuxPersonality, LinuxPersonalityDomain, LinuxSchedulerFlag,
    LinuxSchedulerPolicy, PosixRlimit, PosixRlimitType, Process, Scheduler,
};

use crate::error::{Error, Result};

/// Sets the OOM score and raises hard limits, which a process can no longer do in a user namespace.
pub fn reserve(process: &Process) -> Result<()> {
    if let Some(score) = process.oom_score_adj() {
        std::fs::write("/proc/self/oom_score_adj", score.to_string()).map_err(Error::system("set oom_score_adj"))?;
    }

    for limit in process.rlimits().iter().flatten() {
        let kind = resource(limit.typ());
        let raised = getrlimit(kind).and_then(|(soft, hard)| setrlimit(kind, soft, hard.max(limit.hard())));
        raised.map_err(|errno| rejected(limit, errno))?;
    }
    Ok(())
}

/// Sets the limits and priorities. This comes late, so that low limits do not hinder the runtime itself.
pub fn apply(process: &Process) -> Result<()> {
    for limit in process.rlimits().iter().flatten() {
        setrlimit(resource(limit.typ()), limit.soft(), limit.hard()).map_err(|errno| rejected(limit, errno))?;
    }
    process.scheduler().as_ref().map_or(Ok(()), set_scheduler)?;
    process.io_priority().as_ref().map_or(Ok(()), set_io_priority)
}

/// Restricts the process to a `list` of CPUs such as `0-2,4`. An empty list changes nothing.
pub fn set_affinity(list: Option<&str>) -> Result<()> {
    let Some(list) = list.filter(|list| !list.is_empty()) else { return Ok(()) };
    let invalid = || Error::invalid("process.execCPUAffinity", format!("{list:?} is not a list of CPUs"));

    let mut set = CpuSet::new();
    for cpu in cgroup::parse_cpuset(list).ok_or_else(invalid)? {
        set.set(cpu as usize).map_err(|_| invalid())?;
    }
    sched_setaffinity(Pid::from_raw(0), &set).map_err(Error::io("set the CPU affinity to", list))
}

/// Sets the execution domain. The numbers are from `linux/personality.h`.
pub fn set_personality(personality: Option<&LinuxPersonality>) -> Result<()> {
    let Some(personality) = personality else { return Ok(()) };
    if personality.flags().as_ref().is_some_and(|flags| !flags.is_empty()) {
        return Err(Error::Unsupported("linux.personality.flags"));
    }

    let domain = match personality.domain() {
        LinuxPersonalityDomain::PerLinux => 0,
        LinuxPersonalityDomain::PerLinux32 => 8,
    };
    // SAFETY: personality(2) takes an integer.
    Errno::result(unsafe { libc::personality(domain) }).map(drop).map_err(Error::system("set the personality"))
}

/// The numbers are from `linux/sched.h`.
fn set_scheduler(scheduler: &Scheduler) -> Result<()> {
    let flag = |flag: &LinuxSchedulerFlag| -> u64 {
        match flag {
            LinuxSchedulerFlag::SchedResetOnFork => 0x01,
            LinuxSchedulerFlag::SchedFlagReclaim => 0x02,
            LinuxSchedulerFlag::SchedFlagDLOverrun => 0x04,
            LinuxSchedulerFlag::SchedFlagKeepPolicy => 0x08,
            LinuxSchedulerFlag::SchedFlagKeepParams => 0x10,
            LinuxSchedulerFlag::SchedFlagUtilClampMin => 0x20,
            LinuxSchedulerFlag::SchedFlagUtilClampMax => 0x40,
        }
    };
    let attributes = libc::sched_attr {
        size: size_of::<libc::sched_attr>() as u32,
        sched_policy: match scheduler.policy() {
            LinuxSchedulerPolicy::SchedOther => 0,
            LinuxSchedulerPolicy::SchedFifo => 1,
            LinuxSchedulerPolicy::SchedRr => 2,
            LinuxSchedulerPolicy::SchedBatch => 3,
            LinuxSchedulerPolicy::SchedIso => 4,
            LinuxSchedulerPolicy::SchedIdle => 5,
            LinuxSchedulerPolicy::SchedDeadline => 6,
        },
        sched_flags: scheduler.flags().iter().flatten().fold(0, |all, one| all | flag(one)),
        sched_nice: scheduler.nice().unwrap_or(0),
        sched_priority: scheduler.priority().unwrap_or(0).cast_unsigned(),
        sched_runtime: scheduler.runtime().unwrap_or(0),
        sched_deadline: scheduler.deadline().unwrap_or(0),
        sched_period: scheduler.period().unwrap_or(0),
    };

    // SAFETY: sched_setattr(2) reads as many bytes as the struct says that it has.
    let result = unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const attributes, 0) };
    Errno::result(result).map(drop).map_err(Error::system("set the scheduling policy"))
}

/// The numbers are from `linux/ioprio.h`.
fn set_io_priority(priority: &LinuxIOPriority) -> Result<()> {
    const WHO_PROCESS: i32 = 1;
    const CLASS_SHIFT: u32 = 13;

    if !(0..=7).contains(&priority.priority()) {
        return Err(Error::invalid("process.ioPriority", "expected a priority from 0 to 7"));
    }
    let class: i64 = match priority.class() {
        IOPriorityClass::IoprioClassRt => 1,
        IOPriorityClass::IoprioClassBe => 2,
        IOPriorityClass::IoprioClassIdle => 3,
    };

    let value = (class << CLASS_SHIFT) | priority.priority();
    // SAFETY: ioprio_set(2) takes integers.
    let result = unsafe { libc::syscall(libc::SYS_ioprio_set, WHO_PROCESS, 0, value) };
    Errno::result(result).map(drop).map_err(Error::system("set the I/O priority"))
}

fn rejected(limit: &PosixRlimit, errno: Errno) -> Error {
    Error::Rlimit { name: limit.typ().to_string().trim_start_matches("RLIMIT_").to_lowercase(), source: errno.into() }
}

fn resource(kind: PosixRlimitType) -> Resource {
    match kind {
        PosixRlimitType::RlimitAs => Resource::RLIMIT_AS,
        PosixRlimitType::RlimitCore => Resource::RLIMIT_CORE,
        PosixRlimitType::RlimitCpu => Resource::RLIMIT_CPU,
        PosixRlimitType::RlimitData => Resource::RLIMIT_DATA,
        PosixRlimitType::RlimitFsize => Resource::RLIMIT_FSIZE,
        PosixRlimitType::RlimitLocks => Resource::RLIMIT_LOCKS,
        PosixRlimitType::RlimitMemlock => Resource::RLIMIT_MEMLOCK,
        PosixRlimitType::RlimitMsgqueue => Resource::RLIMIT_MSGQUEUE,
        PosixRlimitType::RlimitNice => Resource::RLIMIT_NICE,
        PosixRlimitType::RlimitNofile => Resource::RLIMIT_NOFILE,
        PosixRlimitType::RlimitNproc => Resource::RLIMIT_NPROC,
        PosixRlimitType::RlimitRss => Resource::RLIMIT_RSS,
        PosixRlimitType::RlimitRtprio => Resource::RLIMIT_RTPRIO,
        PosixRlimitType::RlimitRttime => Resource::RLIMIT_RTTIME,
        PosixRlimitType::RlimitSigpending => Resource::RLIMIT_SIGPENDING,
        PosixRlimitType::RlimitStack => Resource::RLIMIT_STACK,
    }
}
