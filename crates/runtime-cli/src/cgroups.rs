//! Chooses a container's cgroup from `linux.cgroupsPath`, `--systemd-cgroup` and `--rootless`, and manages it.

use std::path::{Path, PathBuf};

use cgroup::Cgroup;
use cgroup::access::{self, Access};
use cgroup::scope::{Placeholder, RuntimeScope};
use oci_spec::runtime::{LinuxResources, Spec};
use rustix::process::{Pid, PidfdFlags, pidfd_open};
use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::args::{Cli, Rootless};
use crate::error::{Error, Result};
use crate::process;

/// How many pidfds are open together, well below the usual limit on descriptors.
const SIGNAL_BATCH: usize = 256;

/// Where a container's cgroup is.
#[derive(Default, Serialize, Deserialize)]
pub struct Placement {
    /// Empty if the container has no cgroup.
    path: PathBuf,
    /// The systemd scope around the cgroup, as `SLICE:PREFIX:NAME`.
    scope: Option<String>,
}

impl Placement {
    /// Chooses the cgroup of a new container, and changes nothing.
    pub fn plan(spec: &Spec, id: &str, cli: &Cli) -> Result<Self> {
        let linux = spec.linux().as_ref();
        let wanted = linux.and_then(|linux| linux.cgroups_path().as_deref()).filter(|it| !it.as_os_str().is_empty());
        // Containers in different roots may have the same ID.
        let name = format!("{}-{}", id.replace('+', "_"), std::process::id());

        let access = access::current();
        if cli.systemd_cgroup && *access != Access::None {
            let scope = wanted.map_or_else(|| format!(":orca-runtime:{name}"), |it| it.display().to_string());
            return Ok(Self { path: RuntimeScope::parse(&scope)?.cgroup_path(), scope: Some(scope) });
        }

        let wanted = wanted.map_or_else(|| PathBuf::from(format!("orca-runtime-{name}")), Path::to_owned);
        Cgroup::for_container(&wanted)?;
        match writable_path(access, &wanted) {
            Some(path) => Ok(Self { path, scope: None }),
            None if matches!(cli.rootless, Rootless::False) => Err(Error::NoCgroup("use --rootless=false for")),
            None if linux.and_then(|it| it.resources().as_ref()).is_some_and(has_limits) => {
                Err(Error::NoCgroup("limit"))
            }
            None => Ok(Self::default()),
        }
    }

    /// Returns the cgroup, which may be [`Cgroup::none`].
    pub fn open(&self) -> Cgroup {
        Cgroup::new(&self.path)
    }

    /// Returns the cgroup for an `action` that is impossible without one.
    pub fn require(&self, action: &'static str) -> Result<Cgroup> {
        Some(self.open()).filter(|cgroup| !cgroup.is_none()).ok_or(Error::NoCgroup(action))
    }

    /// Fails if the cgroup has processes or is frozen.
    pub fn check_unused(&self) -> Result<()> {
        let cgroup = self.open();
        let is_used = !cgroup.processes().is_empty() || cgroup.is_frozen();
        if is_used { Err(Error::CgroupInUse(self.path.clone())) } else { Ok(()) }
    }

    /// Creates the cgroup. Keep the result until the container has a process, because systemd removes an empty scope.
    pub fn create(&self) -> Result<Option<Placeholder>> {
        let placeholder = self.scope.as_deref().map(|scope| RuntimeScope::parse(scope)?.start()).transpose()?;
        self.open().create()?;
        Ok(placeholder)
    }

    /// Signals all processes, except one that has `already` got the signal.
    pub fn signal(&self, signal: i32, already: Option<i32>) -> Result<()> {
        let cgroup = self.open();
        if signal == libc::SIGKILL {
            cgroup.send_kill();
            return Ok(());
        }

        let open = |pid: &i32| Some((*pid, pidfd_open(Pid::from_raw(*pid)?, PidfdFlags::empty()).ok()?));
        let pids: Vec<i32> = cgroup.processes().into_iter().filter(|pid| Some(*pid) != already).collect();
        for batch in pids.chunks(SIGNAL_BATCH) {
            let opened: Vec<_> = batch.iter().filter_map(open).collect();

            // A PID may have been reused before it was opened.
            let members = cgroup.processes();
            for (_, pidfd) in opened.iter().filter(|(pid, _)| members.contains(pid)) {
                process::signal(pidfd, signal)?;
            }
        }
        Ok(())
    }

    /// Changes the limits that `resources` sets to a value other than 0.
    pub fn update(&self, resources: &LinuxResources) -> Result<()> {
        let cgroup = self.require("limit")?;
        let mut resources = resources.clone();

        if let Some(directory) = cgroup.directory("cpu").filter(|_| cgroup.is_unified()) {
            complete_pairs(&mut resources, |file| std::fs::read_to_string(directory.join(file)).unwrap_or_default());
        }
        Ok(cgroup.set_limits(None, &resources)?)
    }

    /// Kills the remaining processes and removes the cgroup, if it exists.
    pub fn remove(&self) -> Result<()> {
        let cgroup = self.open();
        cgroup.kill(|| ())?;
        cgroup.remove()?;

        if let Some(Ok(scope)) = self.scope.as_deref().map(RuntimeScope::parse) {
            scope.clean_up();
        }
        Ok(())
    }
}

/// Returns the absolute form of `wanted`, if this process may create that cgroup.
fn writable_path(access: &Access, wanted: &Path) -> Option<PathBuf> {
    match access {
        Access::None => None,
        Access::Subtree(top) if wanted.is_absolute() => wanted.parent()?.starts_with(top).then(|| wanted.to_owned()),
        Access::All | Access::Subtree(_) => Some(access.resolve(wanted)),
    }
}

/// Returns whether anything but devices is limited. Engines write 0 or -1 for "no limit".
fn has_limits(resources: &LinuxResources) -> bool {
    fn is_set(value: &Value) -> bool {
        match value {
            Value::Null | Value::Bool(_) => false,
            Value::Number(number) => number.as_u64().is_some_and(|number| number > 0),
            Value::String(text) => !text.is_empty(),
            Value::Array(items) => items.iter().any(is_set),
            Value::Object(fields) => fields.iter().any(|(name, value)| name != "devices" && is_set(value)),
        }
    }
    serde_json::to_value(resources).is_ok_and(|value| is_set(&value))
}

/// Adds the current values that an update needs on cgroup v2. There, the CPU quota and period share a file, and the
/// swap limit excludes the memory limit.
fn complete_pairs(resources: &mut LinuxResources, read: impl Fn(&str) -> String) {
    if let Some(mut cpu) = resources.cpu().clone()
        && let Some((quota, period)) = read("cpu.max").trim().split_once(' ')
    {
        cpu.set_quota(cpu.quota().filter(|new| *new != 0).or(quota.parse().ok()));
        cpu.set_period(cpu.period().filter(|new| *new != 0).or(period.parse().ok()));
        resources.set_cpu(Some(cpu));
    }

    if let Some(memory) = resources.memory_mut()
        && memory.limit().unwrap_or(0) == 0
    {
        memory.set_limit(read("memory.max").trim().parse().ok());
    }
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    fn resources(value: Value) -> LinuxResources {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn user_gets_only_cgroups_below_the_delegated_one() {
        let path = |wanted: &str| writable_path(&Access::Subtree("/user".into()), Path::new(wanted));
        assert_eq!(path("a"), Some("/user/a".into()));
        assert_eq!(path("/user/a"), Some("/user/a".into()));
        assert_eq!(path("/user"), None);
        assert_eq!(path("/a"), None);
    }

    #[test]
    fn defaults_of_engines_are_not_limits() {
        let defaults = json!({"devices": [{"access": "rwm"}], "cpu": {"shares": 0}, "pids": {"limit": -1}});
        assert!(!has_limits(&resources(defaults)));
        assert!(has_limits(&resources(json!({"pids": {"limit": 5}}))));
    }

    #[test]
    fn update_keeps_the_other_half_of_a_pair() {
        let mut update = resources(json!({"cpu": {"period": 7, "quota": 0}, "memory": {"swap": 9}}));
        complete_pairs(&mut update, |file| if file == "cpu.max" { "5 6\n" } else { "8\n" }.to_owned());
        assert_eq!(update, resources(json!({"cpu": {"period": 7, "quota": 5}, "memory": {"limit": 8, "swap": 9}})));
    }
}
