//! Containers whose init process is systemd. The requirements are those of systemd's "Container Interface".

use std::path::Path;

use model::{CgroupnsMode, ContainerId, ContainerSpec, PidMode, SystemdMode};

use super::MountPoint;

/// The signal on which systemd shuts down. On `SIGTERM` it would only execute itself again.
pub const STOP_SIGNAL: &str = "SIGRTMIN+3";

/// The paths of init that Podman recognizes.
const INIT_PATHS: [&str; 3] = ["/sbin/init", "/usr/sbin/init", "/usr/local/sbin/init"];
const JOURNAL: &str = "/var/log/journal";

/// Returns the program in `args` if the container detects systemd and the program may be systemd.
pub fn candidate<'a>(spec: &ContainerSpec, args: &'a [String]) -> Option<&'a str> {
    // systemd manages a system only as PID 1.
    if spec.systemd != SystemdMode::Detect || spec.init || spec.pid != PidMode::Private {
        return None;
    }

    let program = match args {
        // The shell form of CMD and ENTRYPOINT. Without `exec`, some shells would stay PID 1.
        [shell, flag, script] if shell == "/bin/sh" && flag == "-c" => {
            script.strip_prefix("exec ")?.split_whitespace().next()?
        }
        _ => args.first()?,
    };
    (INIT_PATHS.contains(&program) || program.rsplit('/').next() == Some("systemd")).then_some(program)
}

/// Returns whether a [`candidate`] that resolves to the file `name` is another init system, such as BusyBox or OpenRC.
pub fn is_other_init(name: &[u8]) -> bool {
    name != b"systemd" && name != b"init"
}

/// Returns whether the container gets a delegated cgroup subtree. In the host's cgroup namespace, it gets
/// only what the user mounts.
pub fn has_delegated_cgroup(spec: &ContainerSpec) -> bool {
    spec.systemd == SystemdMode::Always && spec.cgroupns != CgroupnsMode::Host
}

/// Returns the variables that make systemd detect the container and use a stable machine ID.
pub fn variables(id: ContainerId) -> [(String, String); 2] {
    [("container".into(), "orca".into()), ("container_uuid".into(), id.to_string().chars().take(32).collect())]
}

/// Returns the container's `mounts`, adjusted for systemd if necessary.
///
/// systemd cannot mount its tmpfs directories without `CAP_SYS_ADMIN`. Mounts on the cgroup directory, which images and
/// instructions for Docker often have, are dropped: systemd would take the host's root cgroup for its own.
pub fn adjust_mounts(spec: &ContainerSpec, mounts: &[MountPoint]) -> Vec<MountPoint> {
    let mut mounts = mounts.to_vec();
    if has_delegated_cgroup(spec) {
        mounts.retain(|point| !Path::new(&point.target).starts_with(model::cgroup::ROOT));
    }
    if spec.systemd != SystemdMode::Always {
        return mounts;
    }

    for (target, mode) in [("/run", "755"), ("/run/lock", "1777"), ("/tmp", "1777"), (JOURNAL, "2755")] {
        // A volume on /var or /var/log is meant to keep the journal.
        let replaces = |point: &MountPoint| match target {
            JOURNAL => Path::new(target).starts_with(&point.target),
            _ => Path::new(target) == Path::new(&point.target),
        };
        if !mounts.iter().any(replaces) {
            let options = vec!["nosuid".into(), "nodev".into(), format!("mode={mode}")];
            mounts.push(MountPoint { target: target.into(), kind: "tmpfs", source: "tmpfs".into(), options });
        }
    }
    mounts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_init_commands_that_run_as_pid_1_are_candidates() {
        let is_candidate = |spec: &ContainerSpec, args: &[&str]| {
            candidate(spec, &args.iter().map(ToString::to_string).collect::<Vec<_>>()).is_some()
        };
        let spec = ContainerSpec::default();
        for args in
            [&["/sbin/init"][..], &["/lib/systemd/systemd", "-x"], &["systemd"], &["/bin/sh", "-c", "exec /sbin/init"]]
        {
            assert!(is_candidate(&spec, args), "{args:?}");
        }

        for args in [&["/init"][..], &["systemd-analyze"], &["/bin/sh", "-c", "ls /sbin/init"], &[]] {
            assert!(!is_candidate(&spec, args), "{args:?}");
        }

        for spec in [
            ContainerSpec { init: true, ..spec.clone() },
            ContainerSpec { pid: PidMode::Host, ..spec.clone() },
            ContainerSpec { systemd: SystemdMode::Never, ..spec },
        ] {
            assert!(!is_candidate(&spec, &["/sbin/init"]));
        }
    }

    #[test]
    fn own_mounts_replace_the_tmpfs_mounts_but_not_the_cgroups() {
        let bind =
            |target: &str| MountPoint { target: target.into(), kind: "bind", source: "/s".into(), options: Vec::new() };
        let targets = |cgroupns| {
            let spec = ContainerSpec { systemd: SystemdMode::Always, cgroupns, ..ContainerSpec::default() };
            let mounts = adjust_mounts(&spec, &["/run/", "/var/log", "/sys/fs/cgroup"].map(bind));
            mounts.into_iter().map(|point| point.target).collect::<Vec<_>>().join(" ")
        };
        assert_eq!(targets(CgroupnsMode::Default), "/run/ /var/log /run/lock /tmp");
        assert_eq!(targets(CgroupnsMode::Host), "/run/ /var/log /sys/fs/cgroup /run/lock /tmp");
    }
}
