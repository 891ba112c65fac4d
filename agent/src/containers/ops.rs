//! Container operations: kill, pause, unpause, rename and top.

use std::collections::BTreeSet;
use std::time::Duration;

use cgroup::members::Members;
use model::{ContainerId, Limits, NetworkMode, TaskId, check_object_name};

use super::entry::Entry;
use super::{ContainerManager, wait};
use crate::bundle::parse_signal;
use crate::offload::blocking;
use crate::record::Owner;
use crate::task::{ContainerState, Event, StopOptions};
use crate::{Error, Result, docker_files, top};

/// How long to wait for a killed container to exit, as in Docker.
const KILL_TIMEOUT: Duration = Duration::from_secs(12);

fn ensure_running(entry: &Entry) -> Result<()> {
    match entry.machine.state() {
        ContainerState::Running { .. } => Ok(()),
        _ => Err(Error::NotRunning { name: entry.record.name.clone() }),
    }
}

impl ContainerManager {
    /// Records a signal that an attached client forwarded to a container. The restart policy treats it like a signal
    /// from [`kill`](Self::kill).
    pub fn record_signal(&self, id: ContainerId, signal: &str) {
        let Ok(signal) = parse_signal(signal) else { return };
        self.shared.emit_event(id, "kill", &[("signal", signal.to_string())]);
        let terminates =
            self.shared.state.lock().get(id).is_ok_and(|entry| entry.machine.policy().is_termination_signal(signal));
        if terminates {
            self.shared.dispatch(id, Event::UserSignaled);
        }
    }

    /// Sends a signal to a container's init process. For `SIGKILL`, waits until the container has exited.
    ///
    /// After a terminating signal, the restart policy does not restart the container. As in Docker, a paused container
    /// is unpaused when it receives its stop signal.
    ///
    /// # Errors
    /// Returns [`Error::NotRunning`] or [`Error::Signal`], or fails if the shim rejects the request.
    pub async fn kill(&self, id: ContainerId, signal: &str) -> Result<()> {
        let signal = parse_signal(signal)?;
        let (terminates, waits, thaws, progress, before) = {
            let state = self.shared.state.lock();
            let entry = state.get(id)?;
            let policy = entry.machine.policy();
            let terminates = policy.is_termination_signal(signal);
            let waits = terminates
                && policy.stops_on_user_signal()
                && matches!(entry.machine.state(), ContainerState::Waiting { .. });

            // A container that is starting is killed as soon as it has a process.
            let begins = signal == model::signal::KILL && matches!(entry.machine.state(), ContainerState::Starting);
            if !waits && !begins {
                ensure_running(entry)?;
            }

            let thaws = entry.machine.is_paused() && signal == policy.stop_signal;
            let before = entry.progress.borrow().exits;
            (terminates, waits, thaws, entry.progress.subscribe(), before)
        };

        // The state may have changed since the check above. The state machine handles that.
        if signal == model::signal::KILL {
            self.shared.dispatch(id, Event::Stop(StopOptions::KILL));
            let exited = tokio::time::timeout(KILL_TIMEOUT, wait::exited(progress, before));
            let (ended, ()) = tokio::join!(exited, self.shared.db.checkpoint());
            return ended.map_err(|_| Error::Unkillable { id: id.short(), limit: KILL_TIMEOUT });
        }

        if terminates {
            self.shared.dispatch(id, Event::UserSignaled);
        }

        if !waits {
            // Emit the event first, so that it precedes the `die` event that the signal may cause.
            self.shared.emit_event(id, "kill", &[("signal", signal.to_string())]);
            self.shared.executor.signal(id, signal).await?;
        }

        if thaws {
            self.unpause(id).await?;
        }

        self.shared.db.checkpoint().await;
        Ok(())
    }

    /// Pauses all processes in a container.
    ///
    /// # Errors
    /// Returns [`Error::NotRunning`] or [`Error::AlreadyPaused`], or fails if the shim rejects the request.
    pub async fn pause(&self, id: ContainerId) -> Result<()> {
        {
            let state = self.shared.state.lock();
            let entry = state.get(id)?;
            ensure_running(entry)?;
            if entry.machine.is_paused() {
                return Err(Error::AlreadyPaused { name: entry.record.name.clone() });
            }
            if !self.can_pause(id) {
                return Err(Error::NoFreezer { name: entry.record.name.clone() });
            }
        }
        self.shared.executor.set_paused(id, true).await?;
        self.shared.dispatch(id, Event::Paused(true));
        Ok(())
    }

    /// Returns whether a running container has the cgroup that a pause needs.
    pub fn can_pause(&self, id: ContainerId) -> bool {
        !self.shared.executor.members(id).cgroup().is_none()
    }

    /// Unpauses all processes in a container.
    ///
    /// # Errors
    /// Returns [`Error::NotRunning`] or [`Error::NotPaused`], or fails if the shim rejects the request.
    pub async fn unpause(&self, id: ContainerId) -> Result<()> {
        {
            let state = self.shared.state.lock();
            let entry = state.get(id)?;
            ensure_running(entry)?;
            if !entry.machine.is_paused() {
                return Err(Error::NotPaused { name: entry.record.name.clone() });
            }
        }
        self.shared.executor.set_paused(id, false).await?;
        self.shared.dispatch(id, Event::Paused(false));
        Ok(())
    }

    /// Renames a standalone or Compose container. When this returns, DNS resolves the new name on its networks.
    ///
    /// # Errors
    /// Returns [`Error::NameInUse`], [`Error::Name`] or [`Error::SetByService`].
    pub async fn rename(&self, id: ContainerId, name: &str) -> Result<()> {
        let name = name.strip_prefix('/').unwrap_or(name);
        check_object_name("container", name)?;
        let old = {
            let mut state = self.shared.state.lock();
            let holder = state.by_name(name);
            let entry = state.get_mut(id)?;
            let current = entry.record.name.clone();
            match holder {
                _ if entry.record.task.is_some_and(|task| task.volumes_since.is_none()) => {
                    return Err(Error::SetByService { name: current, setting: "name" });
                }
                Some(holder) if holder == id => return Err(Error::SameName { name: current }),
                Some(holder) => return Err(Error::NameInUse { name: name.into(), holder: holder.short() }),
                None => entry.record.name = name.into(),
            }

            self.shared.db.save_container(&entry.record);
            current
        };

        if let Some(record) = self.shared.record(id) {
            let paths = self.paths().clone();
            let write = move || {
                docker_files::write(&paths, &record);
                Ok(())
            };
            blocking("recording a container's name", write).await?;
        }

        self.shared.emit_event(id, "rename", &[("oldName", format!("/{old}"))]);
        self.shared.executor.networks().rename(id, name).await?;
        self.shared.notify_changed(id, false);
        self.shared.db.flush().await
    }

    /// Emits a container event that is not a state transition, such as `exec_start: …`, `attach` or `top`.
    pub fn emit_event(&self, id: ContainerId, action: &str, attributes: &[(&str, String)]) {
        self.shared.emit_event(id, action, attributes);
    }

    /// Returns the IDs of the running containers, or of all containers if `all` is true. Hidden ones are excluded.
    pub fn ids(&self, all: bool) -> Vec<ContainerId> {
        let state = self.shared.state.lock();
        let own = state.entries.iter().filter(|(_, entry)| !entry.record.is_hidden());
        let wanted = own.filter(|(_, entry)| all || ensure_running(entry).is_ok());
        wanted.map(|(id, _)| *id).collect()
    }

    /// Returns all containers of `tasks`, each with its task.
    pub(crate) fn containers_of(&self, tasks: &BTreeSet<TaskId>) -> Vec<(ContainerId, TaskId)> {
        let state = self.shared.state.lock();
        let owned = state.entries.iter().filter_map(|(id, entry)| Some((*id, entry.record.task?.task)));
        owned.filter(|(_, task)| tasks.contains(task)).collect()
    }

    /// Returns the data needed to read a container's statistics: its name, init PID (if running), processes and network
    /// mode.
    pub(crate) fn stats_target(&self, id: ContainerId) -> Option<(String, Option<u32>, Members, NetworkMode)> {
        let state = self.shared.state.lock();
        let entry = state.entries.get(&id)?;
        let pid = match entry.machine.state() {
            ContainerState::Running { pid, .. } => Some(pid),
            _ => None,
        };
        let record = &entry.record;
        Some((record.name.clone(), pid, self.shared.executor.members(id), record.network.clone()))
    }

    /// Returns the path of a running container's network namespace.
    ///
    /// # Errors
    /// Returns [`Error::NotRunning`].
    pub(crate) fn network_namespace(&self, id: ContainerId) -> Result<std::path::PathBuf> {
        let state = self.shared.state.lock();
        let entry = state.get(id)?;
        let ContainerState::Running { pid, .. } = entry.machine.state() else {
            return Err(Error::NotRunning { name: entry.record.name.clone() });
        };

        Ok(match entry.record.network {
            _ if entry.record.uses_group_network() => state.netns_owner(&entry.record, self.paths())?.netns,
            NetworkMode::None | NetworkMode::Networks(_) => self.paths().netns(id, entry.machine.generation()),
            _ => format!("/proc/{pid}/ns/net").into(),
        })
    }

    /// Returns a container's resource limits, task and owner, or `None` if it no longer exists.
    pub(crate) fn limits_and_owner(&self, id: ContainerId) -> Option<(Limits, Option<TaskId>, Option<Owner>)> {
        let state = self.shared.state.lock();
        let record = &state.entries.get(&id)?.record;
        Some((
            record.spec.resources.limits.clone(),
            record.task.map(|it| it.task),
            Owner::of(record.task, &record.spec),
        ))
    }

    /// Lists a container's processes, with the columns selected by the ps(1) arguments in `args`.
    ///
    /// # Errors
    /// Returns [`Error::NotRunning`] or [`Error::PsOption`].
    pub fn top(&self, id: ContainerId, args: &[String]) -> Result<top::Listing> {
        let columns = top::columns(args)?;
        let members = {
            let state = self.shared.state.lock();
            let entry = state.get(id)?;
            ensure_running(entry)?;
            self.shared.executor.members(id)
        };
        Ok(top::list(&columns, &members.processes().into_iter().map(i32::cast_unsigned).collect()))
    }
}
