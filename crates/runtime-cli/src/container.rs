//! The status of an existing container, and the commands that change it.
//!
//! Reading, `kill` and `exec` take no lock, so they work in hooks and while another command hangs.

use std::os::fd::OwnedFd;
use std::time::Duration;

use cgroup::Cgroup;
use oci_spec::runtime::{ContainerState, Hook, LinuxResources};
use runtime::Starter;

use crate::error::{Error, Result};
use crate::log::Log;
use crate::store::{Entry, Lock, Record, Store};
use crate::{launch, process};

const KILL_TIMEOUT: Duration = Duration::from_secs(30);

/// The statuses of the OCI specification, and runc's `paused`.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Status {
    Creating,
    Created,
    Running,
    Paused,
    Stopped,
}

impl Status {
    /// Returns the name that `state` prints.
    pub fn name(self) -> &'static str {
        match self {
            Self::Creating => "creating",
            Self::Created => "created",
            Self::Running => "running",
            Self::Paused => "paused",
            Self::Stopped => "stopped",
        }
    }

    /// Returns the error for an `action` that this status does not allow.
    pub fn refuse(self, action: &'static str) -> Error {
        Error::WrongStatus { action, status: self.name() }
    }
}

/// A container that has a record.
pub struct Container {
    pub entry: Entry,
    pub record: Record,
}

impl Container {
    /// Reads the record of the container `id`.
    pub fn open(store: &Store, id: &str) -> Result<Self> {
        let entry = store.entry(id)?;
        let record = entry.record()?.ok_or_else(|| Error::NotFound(id.to_owned()))?;
        Ok(Self { entry, record })
    }

    /// Returns the PID that the main process has or had, or 0.
    pub fn pid(&self) -> i32 {
        self.record.init.as_ref().map_or(0, |init| init.pid)
    }

    /// Returns a pidfd of the main process, if it lives.
    pub fn init(&self) -> Result<Option<OwnedFd>> {
        self.record.init.as_ref().map_or(Ok(None), process::Identity::open)
    }

    /// Returns the cgroup, which has no hierarchies if none could be created.
    pub fn cgroup(&self) -> Cgroup {
        self.record.cgroup.open()
    }

    /// Asks the kernel for the status.
    pub fn status(&self) -> Result<Status> {
        if self.record.init.is_none() {
            // `create` may have finished since the record was read. Otherwise, it was killed.
            let is_creating = self.entry.is_locked() || self.entry.record()?.is_some_and(|it| it.init.is_some());
            return Ok(if is_creating { Status::Creating } else { Status::Stopped });
        }

        Ok(if self.init()?.is_none() {
            Status::Stopped
        } else if self.cgroup().is_frozen() {
            Status::Paused
        } else if Starter::open(&self.entry.gate())?.is_some() {
            Status::Created
        } else {
            Status::Running
        })
    }

    /// Locks the container for an `action` that needs one of the `allowed` statuses.
    fn lock_for(&self, action: &'static str, allowed: &[Status]) -> Result<Lock> {
        let lock = self.entry.lock()?;
        match self.status()? {
            status if allowed.contains(&status) => Ok(lock),
            status => Err(status.refuse(action)),
        }
    }

    /// Lets a created container execute its command.
    pub fn start(&self, log: &Log) -> Result<()> {
        let lock = self.lock_for("start", &[Status::Created])?;
        let starter = Starter::open(&self.entry.gate())?.ok_or(Error::NotRunning)?;
        starter.start()?;
        starter.wait()?;
        drop(lock);

        self.run_hooks(self.record.hooks.poststart().as_deref(), ContainerState::Running, log);
        Ok(())
    }

    /// Signals the main process, or `all` processes.
    pub fn kill(&self, signal: i32, all: bool) -> Result<()> {
        let init = self.init()?;
        let kills_others = || signal == libc::SIGKILL && !self.cgroup().processes().is_empty();
        if init.is_none() && !all && !kills_others() {
            return Err(Error::NotRunning);
        }

        if let Some(init) = &init {
            process::signal(init, signal)?;
        }

        // Without their own PID namespace, the other processes would outlive the main one.
        if all || signal == libc::SIGKILL {
            self.record.cgroup.signal(signal, init.map(|_| self.pid()))?;
        }
        Ok(())
    }

    /// Freezes or thaws all processes.
    pub fn set_paused(&self, paused: bool) -> Result<()> {
        let _lock = if paused {
            self.lock_for("pause", &[Status::Created, Status::Running])?
        } else {
            self.lock_for("resume", &[Status::Paused])?
        };
        Ok(self.record.cgroup.require("pause")?.set_frozen(paused)?)
    }

    /// Changes the limits that `resources` sets.
    pub fn update(&self, resources: &LinuxResources) -> Result<()> {
        let _lock = self.lock_for("update", &[Status::Created, Status::Running, Status::Paused])?;
        self.record.cgroup.update(resources)
    }

    /// Kills all processes and removes the container. After a failure, it can be repeated.
    pub fn destroy(&self, lock: &Lock, log: &Log) -> Result<()> {
        if let Some(init) = self.init()? {
            self.kill(libc::SIGKILL, true)?;
            if !runtime::exits_within(&init, KILL_TIMEOUT)? {
                return Err(Error::Survived(self.pid()));
            }
        }

        self.record.cgroup.remove()?;
        self.run_hooks(self.record.hooks.poststop().as_deref(), ContainerState::Stopped, log);
        self.entry.remove(lock)
    }

    /// Runs poststart or poststop hooks, whose failures are only warnings in version 1.2 of the specification.
    fn run_hooks(&self, hooks: Option<&[Hook]>, status: ContainerState, log: &Log) {
        let mut state = self.record.state.clone();
        state.set_status(status).set_pid((status != ContainerState::Stopped).then(|| self.pid()));

        for hook in hooks.unwrap_or_default() {
            if let Err(error) = runtime::hooks::run(&launch::with_environment(hook), &state) {
                log.warn(error);
            }
        }
    }
}

/// Deletes a container that is created or stopped, or with `force` any container.
pub fn delete(mut entry: Entry, force: bool, log: &Log) -> Result<()> {
    // The command that holds the lock may be waiting for the container.
    if force
        && entry.is_locked()
        && let Some(record) = entry.record()?
    {
        let container = Container { entry, record };
        container.kill(libc::SIGKILL, true)?;
        entry = container.entry;
    }

    let lock = entry.lock()?;
    let Some(record) = entry.record()? else {
        entry.remove(&lock)?;
        return Err(Error::NotFound(entry.id));
    };

    let container = Container { entry, record };
    if !force && let status @ (Status::Running | Status::Paused) = container.status()? {
        return Err(status.refuse("delete"));
    }
    container.destroy(&lock, log)
}
