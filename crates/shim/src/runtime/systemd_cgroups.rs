//! Moves the init process into the container's cgroups in systemd's hierarchies on a cgroup v1 host, as runc does.
//! libcontainer would leave it in the daemon's cgroups there.

use std::fs::File;
use std::io::{self, Write};

use nix::sched::{CloneFlags, unshare};
use serde_json::Value;

/// The cgroups that the init process still has to join.
#[derive(Default)]
pub struct SystemdCgroups {
    files: Vec<File>,
    /// Whether to create the cgroup namespace afterwards.
    creates_namespace: bool,
}

impl SystemdCgroups {
    /// Takes over the creation of the cgroup namespace from `config`, because the namespace is rooted at the cgroups
    /// that a process is in at that moment. `files` come from [`cgroup::Cgroup::create_for_systemd`].
    pub fn take(config: &mut Value, files: Vec<File>) -> Self {
        let namespaces = config.pointer_mut("/linux/namespaces").and_then(Value::as_array_mut);
        let Some(namespaces) = namespaces.filter(|_| !files.is_empty()) else { return Self::default() };
        let count = namespaces.len();
        namespaces.retain(|namespace| namespace["type"] != "cgroup" || namespace["path"].is_string());
        Self { files, creates_namespace: namespaces.len() < count }
    }

    /// Moves the calling process, which must have one thread.
    ///
    /// # Errors
    /// Fails if the kernel rejects the move or the namespace.
    pub fn join(&self) -> io::Result<()> {
        for mut file in &self.files {
            file.write_all(b"0")?;
        }
        if self.creates_namespace {
            unshare(CloneFlags::CLONE_NEWCGROUP)?;
        }
        Ok(())
    }
}
