//! Writes resource limits to a cgroup.

use std::fs::{self, File};
use std::io::{ErrorKind, Write};

use oci_spec::runtime::LinuxResources;

use crate::Cgroup;
use crate::error::{Error, Result};
use crate::settings::{Kernel, Setting, changes};

impl Cgroup {
    /// Applies the CPU, memory, PID and block I/O limits in `wanted`, and lifts those that only `before` has. Limits of
    /// single devices are never lifted.
    ///
    /// # Errors
    /// Returns an error that names the missing controller, or the file whose value the kernel rejected.
    pub fn set_limits(&self, before: Option<&LinuxResources>, wanted: &LinuxResources) -> Result<()> {
        let has = |file: &str| self.directory("blkio").is_some_and(|dir| dir.join(file).exists());
        let bfq = if self.unified { has("io.bfq.weight") } else { !has("blkio.weight") };
        let mut pending = changes(before, wanted, Kernel { unified: self.unified, bfq });

        // On cgroup v1, memory and swap constrain each other, as do quota and period. The order that works depends on
        // the current values, so a rejected write is repeated after the others.
        pending.retain(|setting| self.write(setting).is_err());
        pending.iter().try_for_each(|setting| self.write(setting))
    }

    fn write(&self, Setting { file, value }: &Setting) -> Result<()> {
        let controller = file.split('.').next().unwrap_or_default();
        let dir = self.require(controller, "set limits")?;
        let mut value = value.clone();
        if value.is_empty() {
            let parent = dir.with_file_name(format!("{file}{}", if self.unified { ".effective" } else { "" }));
            value = fs::read_to_string(&parent).map_err(Error::io("read", &parent))?;
        }

        // As in runc, these values are accepted on a kernel without swap.
        let is_optional = *file == "memory.swap.max" && matches!(value.as_str(), "0" | "max");
        let path = dir.join(file);
        match File::options().write(true).open(&path).and_then(|mut file| file.write_all(value.as_bytes())) {
            Err(error) if is_optional && error.kind() == ErrorKind::NotFound => Ok(()),
            written => written.map_err(Error::io("write", &path)),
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
    }
}
