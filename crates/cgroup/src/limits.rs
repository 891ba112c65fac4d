//! Writes resource limits to a cgroup.

use std::fs;
use std::io::ErrorKind;

use oci_spec::runtime::LinuxResources;

use crate::error::{Error, Result};
use crate::settings::{Kernel, Setting, changes};
use crate::{Cgroup, write_file};

impl Cgroup {
    /// Applies everything in `wanted` except the device rules. Lifts the CPU, memory, PID and block I/O limits that
    /// only `before` has, except those of single devices.
    ///
    /// # Errors
    /// Returns an error that names the missing controller, or the file whose value the kernel rejected.
    pub fn set_limits(&self, before: Option<&LinuxResources>, wanted: &LinuxResources) -> Result<()> {
        if self.is_none() {
            return Ok(());
        }
        self.check(wanted)?;

        let has = |file: &str| self.directory("blkio").is_some_and(|dir| dir.join(file).exists());
        let bfq = if self.unified { has("io.bfq.weight") } else { !has("blkio.weight") };
        let mut pending = changes(before, wanted, Kernel { unified: self.unified, bfq });
        if let Some(setting) = pending.iter().find(|setting| setting.file.contains('/')) {
            return Err(Error::Limit { name: setting.file.clone(), reason: "expected the name of a cgroup file" });
        }

        // On cgroup v1, memory and swap constrain each other, as do quota and period. The order that works depends on
        // the current values, so a rejected write is repeated after the others.
        pending.retain(|setting| self.write(setting).is_err());
        pending.iter().try_for_each(|setting| self.write(setting))
    }

    fn check(&self, wanted: &LinuxResources) -> Result<()> {
        if let Some((file, _)) = wanted.unified().iter().flatten().next().filter(|_| !self.unified) {
            return Err(Error::Limit { name: file.clone(), reason: "`unified` resources require cgroup v2" });
        }

        // Cgroup v1 refuses such a limit, whereas v2 kills processes.
        if let Some(memory) = wanted.memory()
            && memory.check_before_update() == Some(true)
            && let Some(limit) = memory.limit().filter(|limit| *limit > 0)
            && let Some(dir) = self.directory("memory")
            && let Ok(usage) = fs::read_to_string(dir.join("memory.current"))
            && usage.trim().parse::<i64>().is_ok_and(|usage| usage > limit)
        {
            return Err(Error::Limit { name: "memory.max".into(), reason: "the container already uses more memory" });
        }
        Ok(())
    }

    fn write(&self, Setting { file, value }: &Setting) -> Result<()> {
        let controller = file.split('.').next().unwrap_or_default();
        let dir = self.require(controller, "set limits")?;
        let mut value = value.clone();
        if value.is_empty() {
            let parent = dir.with_file_name(format!("{file}{}", if self.unified { ".effective" } else { "" }));
            value = fs::read_to_string(&parent).map_err(Error::io("read", &parent))?;
        }

        // Real-time CPU time comes out of the parent's. An administrator can give some to a slice, but not to a scope
        // that starts with the container. A lower value fails here, and the scope keeps its time until it stops.
        let is_in_scope = dir.parent().and_then(|parent| parent.extension()).is_some_and(|kind| kind == "scope");
        if is_in_scope && file.starts_with("cpu.rt_") {
            let _ = write_file(&dir.with_file_name(file), &value);
        }

        // As in runc, these values are accepted on a kernel without swap.
        let is_optional = file == "memory.swap.max" && matches!(value.as_str(), "0" | "max");
        let path = dir.join(file);
        match write_file(&path, &value) {
            Err(error) if is_optional && error.kind() == ErrorKind::NotFound => Ok(()),
            Err(error) if file == "cpu.rt_runtime_us" && error.kind() == ErrorKind::InvalidInput => {
                let reason = "the parent cgroups have too little real-time CPU time; raise their cpu.rt_runtime_us";
                Err(Error::Limit { name: path.display().to_string(), reason })
            }
            written => written.map_err(|source| Error::Rejected { path, value, source }),
        }
    }
}

#[cfg(test)]
mod tests {
    use model::cgroup::Hierarchy;
    use serde_json::{from_value, json};

    use super::*;

    #[test]
    fn lifted_cpuset_is_inherited_and_missing_file_is_reported() {
        let root = tempfile::tempdir().unwrap();
        let path = |file: &str| root.path().join(file);
        fs::create_dir(path("c")).unwrap();
        fs::write(path("cpuset.cpus.effective"), "0-3").unwrap();
        fs::write(path("c/cpuset.cpus"), "1").unwrap();
        let hierarchies = vec![Hierarchy { options: Vec::new(), mount_point: root.path().into() }].leak();
        let cgroup = Cgroup { unified: true, hierarchies, relative_path: "c".into() };

        let pinned: LinuxResources = from_value(json!({"cpu": {"cpus": "1"}})).unwrap();
        let any_swap: LinuxResources = from_value(json!({"memory": {"swap": -1}})).unwrap();
        cgroup.set_limits(Some(&pinned), &any_swap).unwrap();
        assert_eq!(fs::read_to_string(path("c/cpuset.cpus")).unwrap(), "0-3");

        let pids: LinuxResources = from_value(json!({"pids": {"limit": 5}})).unwrap();
        assert!(cgroup.set_limits(None, &pids).unwrap_err().to_string().contains("pids.max"));

        let outside: LinuxResources = from_value(json!({"unified": {"../cpuset.cpus.effective": "1"}})).unwrap();
        assert!(matches!(cgroup.set_limits(None, &outside), Err(Error::Limit { .. })));
    }
}
