//! The containers of pods. They are standalone containers that never restart.

use std::path::{Component, Path};
use std::time::Duration;

use model::shim::CONFIG_FILE;
use model::{AttachConfig, ContainerId, ContainerPhase, ContainerSpec, PidMode};
use oci_spec::runtime::User;

use super::error::{Error, Result};
use super::sandbox::Sandbox;
use super::sandboxes::{Pods, find, unless_gone};
use super::spec::base_container;
use crate::bundle::selinux;
use crate::containers::{CreateContainer, MemberView};
use crate::record::{PodMember, SandboxId};

/// The lowest `oom_score_adj` that the kubelet leaves for the process that holds a pod's PID namespace.
const PAUSE_OOM_SCORE: i32 = -998;

/// The PID namespace of a pod's container.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum PidSharing {
    Private,
    /// The one that the pod's containers share.
    Pod,
    Host,
    /// That of another container in the pod, given by its ID.
    Container(String),
}

/// A request to create a container in a pod.
#[derive(Debug, Clone)]
pub struct NewMember {
    /// The container's name in the pod.
    pub name: String,
    /// The number of earlier containers of this name.
    pub attempt: u32,
    /// The settings, based on [`base_container`]. Those that the sandbox decides are replaced.
    pub spec: ContainerSpec,
    pub pid: PidSharing,
    /// Whether standard input is closed when the first attached client closes it.
    pub stdin_once: bool,
    /// The log path is relative to the sandbox's log directory.
    pub member: PodMember,
}

/// How far a pod's container is in its one run.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum MemberState {
    Created,
    Running,
    Exited,
}

impl MemberState {
    /// Returns the state of a container. One that could not be started has exited.
    pub fn of(view: &MemberView) -> Self {
        match view.status.phase {
            ContainerPhase::Running | ContainerPhase::Paused => Self::Running,
            ContainerPhase::Created if view.error.is_none() => Self::Created,
            _ => Self::Exited,
        }
    }
}

impl Pods {
    /// Returns the containers that clients have created in `sandbox`, or in all sandboxes.
    pub fn members(&self, sandbox: Option<SandboxId>) -> Vec<MemberView> {
        let mut members = self.containers.pod_members(sandbox);
        members.retain(|view| view.member.description.is_some());
        members
    }

    /// Looks up a pod's container by its ID, or by a prefix of it.
    ///
    /// # Errors
    /// Returns [`Error::NotFound`] or [`Error::Ambiguous`].
    pub fn member(&self, text: &str) -> Result<MemberView> {
        let get = |id| self.containers.pod_member(id).filter(|view| view.member.description.is_some());
        find("container", text, get, || self.members(None).iter().map(|view| view.id).collect())
    }

    /// Creates a container in a sandbox.
    ///
    /// # Errors
    /// Fails if the sandbox has stopped, the request is invalid, or the image is missing.
    pub async fn create_member(&self, sandbox: &Sandbox, new: NewMember) -> Result<ContainerId> {
        let NewMember { name, attempt, mut spec, pid, stdin_once, mut member } = new;
        let _open = sandbox.gate.read().await;
        sandbox.check_ready()?;

        if spec.privileged && !sandbox.record.spec.allows_privileged {
            return Err(Error::invalid("container", name, "it is privileged, but its sandbox is not"));
        }
        member.log_path = log_path(sandbox.record.spec.log_directory.as_deref(), member.log_path.as_deref())?;

        spec.pid = match pid {
            PidSharing::Private => PidMode::Private,
            PidSharing::Host => PidMode::Host,
            PidSharing::Pod => PidMode::Container(self.ensure_pause(sandbox, &spec).await?.to_string()),
            PidSharing::Container(text) => match self.member(&text)? {
                other if other.member.sandbox == sandbox.record.id => PidMode::Container(other.id.to_string()),
                _ => return Err(Error::invalid("target container", text, "it belongs to another pod")),
            },
        };

        let attach = AttachConfig { stdin_once: Some(stdin_once), ..AttachConfig::default() };
        self.create_in(sandbox, &format!("{name}-{attempt}"), spec, attach, member).await
    }

    async fn create_in(
        &self,
        sandbox: &Sandbox,
        name: &str,
        mut spec: ContainerSpec,
        attach: AttachConfig,
        member: PodMember,
    ) -> Result<ContainerId> {
        let host = self.containers.host();
        let network = sandbox.record.spec.apply(&mut spec, self.uses_slices());

        // A node that is itself a container cannot protect its pods better than its daemon.
        if !host.capabilities.contains("SYS_RESOURCE") {
            spec.oom_score_adj = spec.oom_score_adj.map(|score| score.max(host.oom_score_adj));
        }
        // The containers of a pod share their volumes, and so need one level. A later label overrides this one.
        if host.selinux && !spec.privileged {
            spec.security.labels.insert(0, format!("level:{}", selinux::level(sandbox.record.id)));
        }

        let name = Some(format!("pod-{}-{name}", sandbox.record.id.short()));
        let request = CreateContainer { name, spec, network, attach, pod: Some(member), ..CreateContainer::default() };
        Ok(self.containers.create(request).await?.id)
    }

    /// Returns the container that holds the pod's PID namespace. It runs Orca's init binary in the image of the `first`
    /// container that needs it, so the node pulls no image for it.
    async fn ensure_pause(&self, sandbox: &Sandbox, first: &ContainerSpec) -> Result<ContainerId> {
        let _alone = sandbox.pause.lock().await;
        if let Some(id) = self.pause_of(sandbox.record.id) {
            return Ok(id);
        }

        let spec = ContainerSpec {
            image: first.image.clone(),
            entrypoint: Some(vec![crate::mounts::INIT.into(), "--pause".into()]),
            init: true,
            working_dir: Some("/".into()),
            user: Some("65535:65535".into()),
            cap_drop: vec!["ALL".into()],
            read_only: true,
            stop_signal: Some("SIGKILL".into()),
            oom_score_adj: Some(PAUSE_OOM_SCORE),
            ..base_container()
        };
        self.create_in(sandbox, "pause", spec, AttachConfig::default(), PodMember::of(sandbox.record.id)).await
    }

    fn pause_of(&self, sandbox: SandboxId) -> Option<ContainerId> {
        let members = self.containers.pod_members(Some(sandbox));
        members.into_iter().find(|view| view.member.description.is_none()).map(|view| view.id)
    }

    /// Starts a container.
    ///
    /// # Errors
    /// Fails if its sandbox has stopped, it has been started before, or its command cannot be executed.
    pub async fn start_member(&self, view: &MemberView) -> Result<()> {
        let sandbox = self.sandbox(&view.member.sandbox.to_string())?;
        let _open = sandbox.gate.read().await;
        sandbox.check_ready()?;
        if MemberState::of(view) != MemberState::Created {
            return Err(Error::AlreadyStarted(view.id.short()));
        }

        if let Some(dir) = view.member.log_path.as_deref().and_then(|path| Path::new(path).parent()) {
            tokio::fs::create_dir_all(dir).await.map_err(crate::Error::io("create", dir))?;
        }
        if let PidMode::Container(owner) = &view.pid_mode
            && let Some(pause) = self.pause_of(sandbox.record.id).filter(|pause| pause.to_string() == *owner)
        {
            self.containers.start(pause).await?;
        }
        Ok(self.containers.start(view.id).await?)
    }

    /// Stops a container, and kills it after `grace`. Does nothing if it does not run.
    ///
    /// # Errors
    /// Fails if the container does not exit.
    pub async fn stop_member(&self, view: &MemberView, grace: Duration) -> Result<()> {
        let stopped = match MemberState::of(view) {
            MemberState::Created | MemberState::Exited => Ok(()),
            MemberState::Running if grace.is_zero() => self.containers.kill(view.id, "SIGKILL").await,
            MemberState::Running => self.containers.stop(view.id, Some(grace), None).await,
        };
        Ok(unless_gone(stopped)?)
    }

    /// Kills a container, and removes it with the volumes of its image.
    ///
    /// # Errors
    /// Fails if its files cannot be removed.
    pub async fn remove_member(&self, id: ContainerId) -> Result<()> {
        Ok(unless_gone(self.containers.remove(id, true, true).await)?)
    }

    /// Returns the user and the groups of a container's process, if it has been started since the node booted.
    pub async fn user_of(&self, id: ContainerId) -> Option<User> {
        #[derive(serde::Deserialize)]
        struct Config {
            process: Process,
        }
        #[derive(serde::Deserialize)]
        struct Process {
            user: User,
        }

        let bytes = tokio::fs::read(self.containers.bundle(id).join(CONFIG_FILE)).await.ok()?;
        serde_json::from_slice(&bytes).ok().map(|config: Config| config.process.user)
    }
}

/// Resolves a container's log path. It has no log unless both parts are given.
fn log_path(directory: Option<&str>, path: Option<&str>) -> Result<Option<String>> {
    let Some((directory, path)) = directory.zip(path) else { return Ok(None) };
    if Path::new(path).components().any(|part| part == Component::ParentDir) {
        return Err(Error::invalid("log path", path, "it must stay inside the sandbox's log directory"));
    }
    Ok(Some(model::path::clean(&format!("{directory}/{path}"))))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn log_stays_in_the_sandboxs_directory() {
        assert_eq!(log_path(Some("/logs/"), Some("/web/0.log")).unwrap().unwrap(), "/logs/web/0.log");
        assert_eq!(log_path(None, Some("0.log")).unwrap(), None);
        assert!(log_path(Some("/logs"), Some("../etc/passwd")).is_err());
    }
}
