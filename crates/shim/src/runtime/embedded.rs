//! The built-in [`Runtime`], implemented with libcontainer.

use std::os::fd::{AsRawFd, OwnedFd};
use std::path::PathBuf;
use std::rc::Rc;
use std::time::Duration;

use cgroup::Cgroup;
use libcontainer::config::YoukiConfig;
use libcontainer::container::builder::ContainerBuilder;
use libcontainer::container::{Container, ContainerStatus, State};
use libcontainer::error::LibcontainerError;
use libcontainer::hooks::run_hooks;
use libcontainer::syscall::syscall::SyscallType;
use model::shim::{ExecRequest, ShimSpec};
use nix::sched::CloneFlags;
use oci_spec::runtime::{Hook, LinuxNamespaceType};

use super::descriptors::ShimDescriptors;
use super::exec::ExecLauncher;
use super::init_process::{InitExecutor, InitProcess};
use super::process::{ExecPlan, ExecTemplate, Isolation};
use super::seccomp::Filter;
use super::{Launched, ProcessIo, Runtime, keyring};
use crate::daemonize::{oom_score_adj, set_oom_score_adj};
use crate::error::{Result, ShimError};
use crate::error_pipe;
use crate::terminal;

const CONSOLE_TIMEOUT: Duration = Duration::from_secs(5);

/// A container managed by libcontainer.
pub struct Embedded {
    id: String,
    /// The directory that contains the adjusted `config.json` for libcontainer.
    config_dir: PathBuf,
    state_dir: PathBuf,
    cgroup: Cgroup,
    /// Consumed when the container is created.
    init_process: Option<InitProcess>,
    template: ExecTemplate,
    seccomp_cache: Option<PathBuf>,
    /// Set when the container is created.
    filter: Option<Rc<Filter>>,
    container: Option<Container>,
    /// The OCI hooks that the shim runs instead of libcontainer.
    poststart: Vec<Hook>,
    poststop: Vec<Hook>,
}

impl Embedded {
    /// Creates a runtime for the container in `spec`. `config_dir` contains the adjusted `config.json`, and
    /// `init_process` holds the settings that were moved out of that file. `state_dir` is libcontainer's state
    /// directory.
    #[must_use]
    pub fn new(
        spec: &ShimSpec,
        config_dir: PathBuf,
        state_dir: PathBuf,
        cgroup: Cgroup,
        init_process: InitProcess,
        template: ExecTemplate,
    ) -> Self {
        Self {
            id: spec.container_id.clone(),
            config_dir,
            state_dir,
            cgroup,
            init_process: Some(init_process),
            template,
            seccomp_cache: spec.seccomp_cache.clone(),
            filter: None,
            container: None,
            poststart: Vec::new(),
            poststop: Vec::new(),
        }
    }

    fn init_pid(&self) -> Result<i32> {
        let pid = self.container.as_ref().and_then(Container::pid);
        pid.map(|pid| pid.as_raw()).ok_or(ShimError::WrongState { action: "exec", state: "stopped" })
    }

    /// Runs the `poststop` hooks of a container that has exited. A failing hook has no effect on the result.
    fn run_poststop(&mut self) {
        let Some(mut container) = self.container.take() else { return };
        container.set_status(ContainerStatus::Stopped);
        run_hooks_best_effort(std::mem::take(&mut self.poststop), &container.state);
    }

    /// Takes the `poststart` and `poststop` hooks from libcontainer's saved configuration, so that the shim runs them.
    /// libcontainer would skip the remaining hooks after one fails.
    fn take_hooks(&mut self, container: &Container) -> std::result::Result<(), LibcontainerError> {
        let mut config = YoukiConfig::load(&container.root)?;
        if let Some(hooks) = &mut config.hooks {
            self.poststart = hooks.poststart().clone().unwrap_or_default();
            self.poststop = hooks.poststop().clone().unwrap_or_default();
            hooks.set_poststart(None);
        }
        if !self.poststart.is_empty() {
            config.save(&container.root)?;
        }
        Ok(())
    }

    fn build(&mut self, io: ProcessIo, report: &OwnedFd) -> Result<Option<terminal::ConsoleListener>> {
        let to_error = |error: LibcontainerError| ShimError::Runtime { action: "create", message: error.to_string() };
        let mut console = None;
        let mut builder = ContainerBuilder::new(self.id.clone(), SyscallType::Linux)
            .with_root_path(&self.state_dir)
            .map_err(to_error)?;
        builder = match io {
            ProcessIo::Streams { stdin, stdout, stderr } => {
                builder.with_stdin(stdin).with_stdout(stdout).with_stderr(stderr)
            }
            ProcessIo::Terminal => {
                let listener = terminal::ConsoleListener::bind(&self.state_dir)?;
                let path = listener.path().to_owned();
                console = Some(listener);
                builder.with_console_socket(Some(path))
            }
        };

        let init_process =
            self.init_process.take().ok_or(ShimError::WrongState { action: "create", state: "created" })?;
        if let Some(profile) = &init_process.seccomp {
            self.filter = Some(Rc::new(Filter::new(profile, self.seccomp_cache.as_deref())?));
        }

        keyring::join_new(init_process.process.selinux_label().as_deref())?;

        let inherited = Rc::new(ShimDescriptors::list()?);
        let container = builder
            .with_executor(InitExecutor {
                init_process: Rc::new(init_process),
                filter: self.filter.clone(),
                inherited,
                error_pipe: report.as_raw_fd(),
            })
            .validate_id()
            .map_err(to_error)?
            .as_init(&self.config_dir)
            .with_systemd(false)
            .with_detach(true)
            .build()
            .map_err(to_error)?;

        self.take_hooks(&container).map_err(to_error)?;
        self.container = Some(container);
        Ok(console)
    }
}

impl Runtime for Embedded {
    fn create(&mut self, io: ProcessIo) -> Result<Launched> {
        std::fs::create_dir_all(&self.state_dir).map_err(ShimError::io("create", &self.state_dir))?;
        let (mut error_pipe, write) = error_pipe::channel()?;
        error_pipe::capture_causes(write.as_raw_fd());
        let own_score = oom_score_adj();
        let built = self.build(io, &write);

        // libcontainer writes the container's oom_score_adj to the calling process, so restore the shim's value.
        if oom_score_adj() != own_score {
            set_oom_score_adj(own_score);
        }

        error_pipe::capture_causes(-1);
        drop(write);
        match built {
            Ok(console) => {
                let terminal = console.map(|listener| listener.accept(CONSOLE_TIMEOUT)).transpose()?;
                Ok(Launched { pid: self.init_pid()?, terminal, error_pipe })
            }
            Err(error) => {
                // libcontainer's own error only lists the stages that failed, so prefer the cause from the pipe.
                // The failed process may still hold the pipe open, but it has already written its error.
                error_pipe.poll();
                Err(match error_pipe.failure() {
                    Some((class, message)) => ShimError::Process { class, message },
                    None => error,
                })
            }
        }
    }

    fn start(&mut self) -> Result<()> {
        let container =
            self.container.as_mut().ok_or(ShimError::WrongState { action: "start", state: "not created" })?;
        let to_error = |error: LibcontainerError| ShimError::Runtime { action: "start", message: error.to_string() };
        container.start().map_err(to_error)?;
        run_hooks_best_effort(std::mem::take(&mut self.poststart), &container.state);
        Ok(())
    }

    fn exec(&mut self, request: &ExecRequest, io: ProcessIo) -> Result<Launched> {
        let init_pid = self.init_pid()?;
        let ExecPlan { isolation, process, .. } = self.template.plan(init_pid, request)?;
        io.chown(isolation.host_uid(process.user().uid()))?;
        let wants_terminal = matches!(io, ProcessIo::Terminal);
        let (error_pipe, write) = error_pipe::channel()?;
        let join = ExecLauncher {
            init_pid,
            namespaces: namespace_flags(isolation),
            join_files: self.cgroup.join_files().collect(),
            process: &process,
            seccomp: self.filter.as_deref(),
            terminal_size: request.terminal_size,
            error_pipe: write.as_raw_fd(),
        };

        let (pid, console) = join.spawn(io)?;
        drop(write);
        let terminal = match console {
            // The terminal master never arrives if the process failed before sending it. The error pipe reports why.
            Some(socket) if wants_terminal => terminal::receive_master(&socket, CONSOLE_TIMEOUT).ok(),
            _ => None,
        };
        Ok(Launched { pid, terminal, error_pipe })
    }

    fn delete(&mut self) -> Result<()> {
        self.run_poststop();
        match std::fs::remove_dir_all(&self.state_dir) {
            Err(error) if error.kind() != std::io::ErrorKind::NotFound => {
                Err(ShimError::io("remove", &self.state_dir)(error))
            }
            _ => Ok(()),
        }
    }
}

/// Runs each hook in turn. A failure is logged and does not stop the remaining hooks.
fn run_hooks_best_effort(hooks: Vec<Hook>, state: &State) {
    for hook in hooks {
        let path = hook.path().clone();
        if let Err(error) = run_hooks(Some(&vec![hook]), Some(state), None, None, None) {
            tracing::warn!(hook = %path.display(), %error, "failed to run hook");
        }
    }
}

fn namespace_flags(isolation: &Isolation) -> CloneFlags {
    isolation.namespaces.iter().flatten().map(|namespace| clone_flag(namespace.typ())).collect()
}

fn clone_flag(kind: LinuxNamespaceType) -> CloneFlags {
    match kind {
        LinuxNamespaceType::Mount => CloneFlags::CLONE_NEWNS,
        LinuxNamespaceType::Cgroup => CloneFlags::CLONE_NEWCGROUP,
        LinuxNamespaceType::Uts => CloneFlags::CLONE_NEWUTS,
        LinuxNamespaceType::Ipc => CloneFlags::CLONE_NEWIPC,
        LinuxNamespaceType::User => CloneFlags::CLONE_NEWUSER,
        LinuxNamespaceType::Pid => CloneFlags::CLONE_NEWPID,
        LinuxNamespaceType::Network => CloneFlags::CLONE_NEWNET,
        // CLONE_NEWTIME from linux/sched.h, which nix does not define.
        LinuxNamespaceType::Time => CloneFlags::from_bits_retain(0x80),
    }
}
