//! The command `exec`.

use std::os::fd::AsFd;

use oci_spec::runtime::{Capabilities, Capability, LinuxCapabilities, Process};
use runtime::{Child, Keyring, ProcessOptions, Target};

use crate::args::ExecArgs;
use crate::container::{Container, Status};
use crate::error::{Error, Result};
use crate::foreground::{self, Foreground};
use crate::log::Log;
use crate::store::Store;
use crate::{json, launch};

/// Runs a process in a container. In the foreground, returns its exit code.
pub fn exec(store: &Store, args: &ExecArgs, log: &Log) -> Result<u8> {
    let container = Container::open(store, args.operands.id())?;
    match container.status()? {
        Status::Created | Status::Running => {}
        Status::Paused if args.ignore_paused => {}
        status => return Err(status.refuse("exec in")),
    }

    let mut foreground = (!args.detach).then(Foreground::catch_signals).transpose()?;
    let mut child = spawn(store, &container, args, foreground.as_mut(), log)?;

    let started = child.error_pipe.wait().map_err(Error::from).and_then(|()| launch::publish(&child, &args.launch));
    let code = started.and_then(|()| foreground.map_or(Ok(0), |it| it.wait(&child.pidfd, child.terminal.take())));
    code.inspect_err(|_| launch::abandon(&child.pidfd))
}

fn spawn(
    store: &Store,
    container: &Container,
    args: &ExecArgs,
    foreground: Option<&mut Foreground>,
    log: &Log,
) -> Result<Child> {
    let spec = container.entry.config()?;
    let main = spec.process().as_ref().ok_or(Error::Usage("config.json has no process"))?;
    let mut process = match &args.process {
        Some(path) => with_confinement_of(main, json::read_config(path, Some(log))?),
        None => with_flags(main.clone(), args)?,
    };
    launch::prepare(&mut process, &args.launch, args.detach)?;

    let init = container.init()?.ok_or_else(|| Status::Stopped.refuse("exec in"))?;
    let target = Target {
        init_pid: container.pid(),
        init: init.as_fd(),
        namespaces: spec.linux().as_ref().and_then(|linux| linux.namespaces().as_deref()).unwrap_or_default(),
        personality: spec.linux().as_ref().and_then(|linux| linux.personality().as_ref()),
    };

    let cgroup = container.cgroup();
    let filter = launch::filter(&spec, store)?;
    let options = ProcessOptions {
        cgroup: &cgroup,
        stdio: foreground::stdio(foreground, Some(&process))?,
        filter: filter.as_ref(),
        keyring: container.record.keyring.as_deref().map_or(Keyring::Inherit, Keyring::Named),
        preserved_fds: args.launch.preserve_fds.into(),
    };
    Ok(runtime::exec(target, &process, options)?)
}

/// Takes the restrictions that `process` omits from the main process, as runc does.
fn with_confinement_of(main: &Process, mut process: Process) -> Process {
    if process.capabilities().is_none() {
        process.set_capabilities(main.capabilities().clone());
    }
    if process.apparmor_profile().as_ref().is_none_or(String::is_empty) {
        process.set_apparmor_profile(main.apparmor_profile().clone());
    }
    if process.selinux_label().as_ref().is_none_or(String::is_empty) {
        process.set_selinux_label(main.selinux_label().clone());
    }
    if process.exec_cpu_affinity().is_none() {
        process.set_exec_cpu_affinity(main.exec_cpu_affinity().clone());
    }
    if process.rlimits().as_ref().is_none_or(Vec::is_empty) {
        process.set_rlimits(main.rlimits().clone());
    }

    process.set_oom_score_adj(process.oom_score_adj().or(main.oom_score_adj()));
    process
}

fn with_flags(mut process: Process, args: &ExecArgs) -> Result<Process> {
    let command = args.operands.rest();
    if command.is_empty() {
        return Err(Error::Usage("exec needs a command or --process"));
    }

    process.set_args(Some(command.to_vec())).set_terminal(Some(args.tty));
    process.set_cwd(args.cwd.as_ref().unwrap_or(process.cwd()).clone());
    process.set_no_new_privileges(args.no_new_privs.or(process.no_new_privileges()));
    process.set_apparmor_profile(args.apparmor.clone().or(process.apparmor_profile().clone()));
    process.set_selinux_label(args.process_label.clone().or(process.selinux_label().clone()));
    launch::set_variables(&mut process, &args.env);

    if !args.cap.is_empty() {
        process.set_capabilities(Some(with_capabilities(process.capabilities().as_ref(), &args.cap)));
    }

    let user = process.user_mut();
    user.additional_gids_mut().get_or_insert_default().extend(&args.additional_gids);
    if let Some((uid, gid)) = args.user {
        let gid = gid.unwrap_or(user.gid());
        user.set_uid(uid).set_gid(gid);
    }
    Ok(process)
}

/// Adds capabilities, but never to the inheritable set (CVE-2022-29162).
fn with_capabilities(old: Option<&LinuxCapabilities>, added: &[Capability]) -> LinuxCapabilities {
    let extended = |set: Option<&Capabilities>| Some(set.into_iter().flatten().chain(added).copied().collect());

    let mut new = LinuxCapabilities::default();
    new.set_bounding(extended(old.and_then(|old| old.bounding().as_ref())));
    new.set_effective(extended(old.and_then(|old| old.effective().as_ref())));
    new.set_permitted(extended(old.and_then(|old| old.permitted().as_ref())));
    new.set_inheritable(old.and_then(|old| old.inheritable().clone()));
    new.set_ambient(old.and_then(|old| old.ambient().clone()));
    new
}
