//! The built-in [`Runtime`], which calls the `runtime` crate in the shim's own process.

use std::os::fd::{AsFd, OwnedFd};
use std::path::PathBuf;
use std::time::Duration;

use cgroup::Cgroup;
use model::shim::ExecRequest;
use oci_spec::runtime::{BoxBuilder, ContainerState, Hook, LinuxNamespace, LinuxPersonality, State};
use runtime::hooks::{self, Stage};
use runtime::{CreateOptions, Filter, Gate, Keyring, ProcessOptions, Starter, Stdio, Target, keyring};

use super::process::ExecTemplate;
use super::{Launched, NewContainer, ProcessIo, Runtime, remove_state_dir};
use crate::error::{Result, ShimError};

/// As long as a command of an external runtime may take.
const STEP_TIMEOUT: Duration = Duration::from_secs(120);

/// A container of the built-in runtime.
pub struct Embedded {
    state_dir: PathBuf,
    cgroup: Cgroup,
    template: ExecTemplate,
    filter: Option<Filter>,
    created: Option<Created>,
}

/// The little that the shim keeps of a created container.
struct Created {
    pid: i32,
    pidfd: OwnedFd,
    /// Consumed by the start.
    starter: Option<Starter>,
    namespaces: Vec<LinuxNamespace>,
    personality: Option<LinuxPersonality>,
    state: State,
    poststart: Vec<Hook>,
    poststop: Vec<Hook>,
}

impl Embedded {
    /// Creates a runtime for a container whose processes run in `cgroup`.
    #[must_use]
    pub fn new(state_dir: PathBuf, cgroup: Cgroup, template: ExecTemplate) -> Self {
        Self { state_dir, cgroup, template, filter: None, created: None }
    }

    fn process_options(&self, io: ProcessIo) -> ProcessOptions<'_> {
        ProcessOptions {
            cgroup: &self.cgroup,
            stdio: match io {
                ProcessIo::Streams { stdin, stdout, stderr } => Stdio::Streams([stdin, stdout, stderr]),
                ProcessIo::Terminal => Stdio::Inherit,
            },
            filter: self.filter.as_ref(),
            keyring: Keyring::Inherit,
            preserved_fds: 0,
        }
    }
}

impl Runtime for Embedded {
    fn create(&mut self, container: NewContainer<'_>) -> Result<Launched> {
        let NewContainer { spec, config, bundle, sources, io } = container;
        let linux = config.oci.linux().as_ref();
        if let Some(profile) = linux.and_then(|linux| linux.seccomp().as_ref()) {
            self.filter = Some(Filter::new(profile, spec.seccomp_cache.as_deref())?);
        }
        keyring::join_new(config.process()?.selinux_label().as_deref())?;

        let (gate, starter) = Gate::pipe()?;
        let options = CreateOptions {
            id: &spec.container_id,
            bundle,
            gate,
            no_pivot: false,
            create_cwd: spec.create_cwd,
            step_timeout: Some(STEP_TIMEOUT),
            sources,
            process: self.process_options(io),
        };
        let child = runtime::create(&config.oci, options)?;

        self.created = Some(Created {
            pid: child.pid,
            pidfd: child.pidfd,
            starter: Some(starter),
            namespaces: linux.and_then(|linux| linux.namespaces().clone()).unwrap_or_default(),
            personality: linux.and_then(|linux| linux.personality().clone()),
            state: hooks::state(&config.oci, &spec.container_id, bundle, ContainerState::Created, Some(child.pid)),
            poststart: Stage::Poststart.hooks(&config.oci).to_vec(),
            poststop: Stage::Poststop.hooks(&config.oci).to_vec(),
        });
        Ok(Launched { pid: child.pid, terminal: child.terminal, error_pipe: child.error_pipe })
    }

    fn start(&mut self) -> Result<()> {
        let created = self.created.as_mut().ok_or(ShimError::WrongState { action: "start", state: "not created" })?;
        let starter = created.starter.take().ok_or(ShimError::WrongState { action: "start", state: "running" })?;
        starter.start()?;

        if !created.poststart.is_empty() {
            starter.wait()?;
            run_all(&created.poststart, created.state.set_status(ContainerState::Running));
        }
        Ok(())
    }

    fn exec(&mut self, request: &ExecRequest, io: ProcessIo) -> Result<Launched> {
        let created = self.created.as_ref().ok_or(ShimError::WrongState { action: "exec", state: "stopped" })?;
        let mut process = self.template.plan(created.pid, request)?.process;
        process.set_console_size(
            request
                .terminal_size
                .and_then(|size| BoxBuilder::default().height(size.rows).width(size.cols).build().ok()),
        );

        let target = Target {
            init_pid: created.pid,
            init: created.pidfd.as_fd(),
            namespaces: &created.namespaces,
            personality: created.personality.as_ref(),
        };
        let child = runtime::exec(target, &process, self.process_options(io))?;
        Ok(Launched { pid: child.pid, terminal: child.terminal, error_pipe: child.error_pipe })
    }

    fn delete(&mut self) -> Result<()> {
        if let Some(mut created) = self.created.take() {
            run_all(&created.poststop, created.state.set_status(ContainerState::Stopped));
        }
        remove_state_dir(&self.state_dir)
    }
}

/// Runs hooks whose failure affects neither the container nor the remaining hooks.
fn run_all(list: &[Hook], state: &State) {
    for hook in list {
        let _ = hooks::run(hook, state);
    }
}
