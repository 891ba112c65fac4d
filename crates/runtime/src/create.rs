//! Creates a container. `run_init` runs in the new process, and `assist_init` in the caller at the same time.

use std::convert::Infallible;
use std::os::fd::AsRawFd;

use model::start_failure::REQUIRED_COMMAND_ANNOTATION;
use nix::sys::signal::{SigHandler, Signal};
use oci_spec::runtime::{ContainerState, Spec};

use crate::channel::Channel;
use crate::command::{self, Command};
use crate::config::Config;
use crate::confine::confine;
use crate::error::{Error, Result};
use crate::filesystem::Filesystem;
use crate::hooks::{self, Stage};
use crate::options::CreateOptions;
use crate::spawn::{Child, Parent, Spawn};
use crate::terminal::Terminal;
use crate::{descriptors, fork, id_maps, identity, namespaces, resources, sysctls, user_database};

/// Creates a container, applies `linux.resources`, and returns its init process, which waits at `options.gate`. No code
/// of the image has run yet.
///
/// # Errors
/// Returns the step that failed, or that the command is missing. The process has then been killed and reaped.
pub fn create(spec: &Spec, mut options: CreateOptions<'_>) -> Result<Child> {
    let config = Config::new(spec, options.bundle)?;
    if config.linux.seccomp().is_some() && options.process.filter.is_none() {
        return Err(Error::invalid("linux.seccomp", "the caller has not compiled it"));
    }
    descriptors::check_preserved(options.process.preserved_fds)?;

    // A user namespace must not send mounts to a more privileged one.
    if !config.namespaces.has_user() {
        options.sources.open_shared(&config.mounts)?;
    }
    options.sources.open_idmapped(&config.mounts)?;

    let spawn = Spawn {
        namespaces: &config.namespaces,
        cgroup: options.process.cgroup.entry()?,
        process: config.process,
        initial_cpus: None,
    };
    let (mut child, channel) = spawn.run(&|parent| run_init(&config, &options, parent))?;

    match assist_init(&config, &options, &mut child, &channel) {
        Ok(()) => Ok(child),
        Err(error) => Err(child.abort(error)),
    }
}

/// Turns a new process into the container's command. The process is already in its namespaces and its cgroup.
fn run_init(config: &Config<'_>, options: &CreateOptions<'_>, parent: &Parent) -> Result<Infallible> {
    let process = config.process;
    let pid = std::process::id().cast_signed();

    // Namespaces
    config.namespaces.with_own_proc_files(|| {
        parent.channel.hand_over()?; // 1
        config.namespaces.create_time(config.linux)
    })?;
    config.namespaces.start_loopback()?;
    namespaces::set_host_names(config.spec)?;

    // Mounts. The host's paths are opened first, because the root of a user namespace may have no access to them.
    let mut filesystem = Filesystem::open(config, &options.sources)?;
    identity::become_root(&config.namespaces)?;
    filesystem.mount_all(options.process.cgroup)?;
    filesystem.create_devices()?;

    parent.channel.hand_over()?; // 2
    run_hooks(Stage::CreateContainer, config, options, pid)?;

    if process.terminal() == Some(true) {
        let terminal = Terminal::open(filesystem.root(), process)?;
        filesystem.mount_console(terminal.peer())?;
        terminal.attach(&parent.channel)?;
    }
    let env = user_database::environment(process, filesystem.root());
    sysctls::apply(&config.sysctls, filesystem.root())?;
    if options.create_cwd {
        filesystem.root().create_working_directory(&process.cwd().to_string_lossy())?;
    }
    filesystem.protect()?;

    // pivot_root
    filesystem.enter(options.no_pivot)?;

    // Security modules, identity and capabilities
    resources::set_personality(config.linux.personality().as_ref())?;
    let keep = [parent.channel.as_raw_fd(), parent.errors.as_raw_fd(), options.gate.as_raw_fd()];
    // SAFETY: this function owns no descriptor any more and uses only those in `keep`. Its caller never returns.
    let pending_filter = unsafe { confine(process, &options.process, &keep) }?;
    let command = Command::find(process, &env)?;
    let required = config.spec.annotations().as_ref().and_then(|all| all.get(REQUIRED_COMMAND_ANNOTATION));
    if let Some(name) = required {
        command::check_with_interpreter(name, &env)?;
    }

    exit_on_termination();
    parent.channel.notify()?; // 3
    options.gate.wait()?;

    // seccomp and exec
    pending_filter.load()?;
    run_hooks(Stage::StartContainer, config, options, pid)?;
    if required.is_some() { command.try_execute() } else { command.execute() }
}

/// Lets signals stop a created container. PID 1 receives only those that it handles. execve(2) removes the handlers.
fn exit_on_termination() {
    extern "C" fn exit(signal: libc::c_int) {
        fork::exit(128 + signal as u8)
    }

    for signal in [Signal::SIGHUP, Signal::SIGINT, Signal::SIGQUIT, Signal::SIGTERM] {
        // SAFETY: the handler calls only _exit(2), which is async-signal-safe.
        let _ = unsafe { nix::sys::signal::signal(signal, SigHandler::Handler(exit)) };
    }
}

/// Performs the steps that need the caller's privileges or namespaces. The numbers match those in [`run_init`].
fn assist_init(config: &Config<'_>, options: &CreateOptions<'_>, child: &mut Child, channel: &Channel) -> Result<()> {
    channel.set_timeout(options.step_timeout)?;

    // 1: The namespaces exist.
    channel.wait()?;
    if config.namespaces.creates_user() {
        id_maps::write(child.pid, config.id_maps())?;
    }
    options.sources.map_ids(&config.mounts, child.pid, config.namespaces.has_user())?;
    channel.notify()?;

    // 2: The mounts and devices exist. The limits come before the hooks, which may change them.
    channel.wait()?;
    let limits = config.linux.resources().clone().unwrap_or_default();
    options.process.cgroup.set_limits(None, &limits)?;
    options.process.cgroup.set_devices(limits.devices().as_deref().unwrap_or_default())?;
    options.process.stdio.give_to(config.process, &config.namespaces, child.pid)?;
    run_hooks(Stage::Prestart, config, options, child.pid)?;
    run_hooks(Stage::CreateRuntime, config, options, child.pid)?;
    channel.notify()?;

    if config.process.terminal() == Some(true) {
        child.terminal = Some(channel.receive_descriptor()?);
    }

    // 3: The process is confined and has found its command.
    channel.wait()
}

fn run_hooks(stage: Stage, config: &Config<'_>, options: &CreateOptions<'_>, pid: i32) -> Result<()> {
    let status = if stage == Stage::StartContainer { ContainerState::Created } else { ContainerState::Creating };
    for hook in stage.hooks(config.spec) {
        hooks::run(hook, &hooks::state(config.spec, options.id, options.bundle, status, Some(pid)))?;
    }
    Ok(())
}
