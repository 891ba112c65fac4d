//! The shim's lifecycle: reads the bundle, detaches from the daemon, creates the container and supervises it.

use std::cell::OnceCell;
use std::os::unix::fs::DirBuilderExt;
use std::path::Path;

use cgroup::Cgroup;
use model::shim::{CONFIG_FILE, ERROR_FILE, EXIT_FILE, Report, SOCKET_FILE, ShimSpec};
use serde_json::{Value, json};

use crate::binds::PendingBinds;
use crate::bundle::Bundle;
use crate::config::{ConfigView, HostInfo, label_mounts, replace_dev_bind, update_mounts};
use crate::error::{Result, ShimError};
use crate::log::Log;
use crate::rootfs::Rootfs;
use crate::runtime::Runtime;
use crate::runtime::embedded::Embedded;
use crate::runtime::external::{self, External};
use crate::runtime::init_process::InitProcess;
use crate::runtime::process::ExecTemplate;
use crate::runtime::rootfs_setup::RootfsSetup;
use crate::serve::{Supervisor, SupervisorParts, create_stdio, send_report};
use crate::{
    api_socket, daemonize, mount_targets, namespaces, overlay, selinux, shared_namespaces, user_database, userns,
};

/// Runs the container in the bundle at `path` until it exits. Returns the shim's exit code: 0 if an exit record was
/// written, otherwise Docker's code for the failure.
pub fn run(path: &Path) -> u8 {
    match try_run(path) {
        Ok(()) => 0,
        Err(error) => error.class().exit_code(),
    }
}

fn try_run(path: &Path) -> Result<()> {
    daemonize::tune_allocator();
    daemonize::reset_signals()?;
    daemonize::detach_stdio()?;
    let result = Bundle::open(path).and_then(|bundle| bundle.spec().map(|spec| (bundle, spec)));
    let (bundle, spec) = match result {
        Ok(opened) => opened,
        Err(error) => {
            send_report(&Report::Failed(error.to_failure(0)));
            return Err(error);
        }
    };

    let generation = spec.run_generation;
    let result = run_locked(bundle, spec);
    if let Err(error) = &result {
        send_report(&Report::Failed(error.to_failure(generation)));
    }
    result
}

fn run_locked(bundle: Bundle, spec: ShimSpec) -> Result<()> {
    // Held until this process exits.
    let _lock = bundle.lock()?;
    for stale in [EXIT_FILE, ERROR_FILE] {
        bundle.remove(stale);
    }

    let path = bundle.path().to_owned();
    let generation = spec.run_generation;
    let result = create(bundle, spec);
    match result {
        Ok(supervisor) => supervisor.run().map(drop),
        Err(error) => {
            let failure = error.to_failure(generation);
            if let Ok(bundle) = Bundle::open(&path) {
                // The same failure is also reported on standard output.
                let _ = bundle.write(ERROR_FILE, &serde_json::to_vec(&failure).unwrap_or_default());
                bundle.release_reserve();
                bundle.remove_socket();
            }
            Err(error)
        }
    }
}

fn create(bundle: Bundle, spec: ShimSpec) -> Result<Supervisor> {
    // Bind the socket first, so that a daemon that starts in the meantime can connect and wait for a response.
    let listener = bundle.listen(SOCKET_FILE)?;
    let api_socket = spec.api_socket.map(|config| api_socket::listen(&bundle, config)).transpose()?;
    let bytes = bundle.read(CONFIG_FILE)?;
    let mut view: ConfigView = parse(&bundle, &bytes)?;
    let host = HostInfo {
        unified_cgroups: cgroup::is_unified(),
        oom_score_adj: daemonize::oom_score_adj(),
        may_lower_oom_score: daemonize::may_lower_oom_score(),
    };

    view.validate(&spec, host)?;
    if let Some(program) = &spec.runtime {
        external::check_binary(program)?;
    }

    let log = Log::open(&spec.log)?;
    let namespace_sources = shared_namespaces::NamespaceSources::open(&spec.namespace_sources)?;
    let mut binds = PendingBinds::capture(&view, &spec)?;
    daemonize::detach_from_parent()?;

    // The configuration refers to staged namespaces by their staging path, so add their source paths.
    let staged = spec.users.iter().flat_map(|users| &users.binds).filter(|bind| bind.namespace);
    let joined = view.joined_namespaces().chain(staged.map(|bind| bind.source.as_path()));
    namespaces::unmount_others(&spec.namespace_dirs, joined)?;

    // This reads the mount table, so do it only after the other containers' namespace mounts have been removed.
    let cgroup = Cgroup::new(&spec.cgroup);
    spec.scope.as_ref().map_or(Ok(()), cgroup::scope::enter)?;

    let root = view.root(bundle.path());
    let users = spec.users.as_ref().map(userns::UserNamespace::open).transpose()?;
    if let Some(users) = &spec.users {
        userns::mount_staging_dir(users)?;
    }
    if let Some(snapshot) = &spec.snapshot {
        overlay::mount_snapshot(snapshot, &root, view.mount_label(), users.as_ref())?;
    }
    if let Some(other) = &spec.shared_shm {
        shared_namespaces::mount_shm(other)?;
    }
    if let (Some(staged), Some(namespace)) = (&spec.users, &users) {
        userns::stage_binds(staged, namespace)?;
    }

    let state_dir = bundle.path().join(&spec.state_dir);
    // A killed shim may have left the directory behind.
    let _ = std::fs::remove_dir_all(&state_dir);
    let mut rootfs = Rootfs::open(&root)?;
    drop(users);
    mount_targets::resolve(&mut view, &mut rootfs, &spec)?;
    binds.set_targets(view.mounts())?;
    bundle.reserve_exit_record();

    let (process_io, shim_io) = create_stdio(spec.terminal, spec.stdin, spec.runtime.as_deref())?;
    let uid = view.uid();
    process_io.chown(spec.users.as_ref().map_or(Some(uid), |users| users.map.uid(uid)))?;
    let prepared = prepare_runtime(&bundle, &spec, &view, &bytes, rootfs, &cgroup);
    let mut runtime = prepared.inspect_err(|_| drop(crate::cgroup::remove(&spec)))?;

    // The init process is now in the cgroup and has not run any code from the image. External runtimes apply these
    // settings themselves.
    let complete = |launched: crate::runtime::Launched| match spec.runtime {
        Some(_) => Ok(launched),
        None => {
            view.mount_label().map_or(Ok(()), |label| selinux::label_mqueue(launched.pid, label))?;
            crate::cgroup::apply_resources(&cgroup, &bytes, view.has_delegated_cgroup(&spec)).map(|()| launched)
        }
    };

    let confirm = |launched| namespace_sources.ensure_alive().map(|()| launched);
    let apply_binds = |launched: crate::runtime::Launched| binds.apply(launched.pid).map(|()| launched);
    let delegate = |launched| match view.has_delegated_cgroup(&spec) {
        true => cgroup
            .delegate_child(spec.users.as_ref().map(|users| &users.map))
            .map(|()| launched)
            .map_err(ShimError::from),
        false => Ok(launched),
    };
    let created =
        runtime.create(process_io).and_then(confirm).and_then(complete).and_then(delegate).and_then(apply_binds);
    drop(binds);
    drop(namespace_sources);
    drop(bytes);

    let launched = match created {
        Ok(launched) => launched,
        Err(error) => {
            clean_up_failed(&spec, &cgroup, runtime.as_mut());
            return Err(error);
        }
    };

    let pid = launched.pid;
    let parts = SupervisorParts { bundle, spec, cgroup, runtime, listener, api_socket, log };
    // The supervisor can only fail here if it runs out of file descriptors. The container is then killed.
    Supervisor::new(parts, launched, shim_io).inspect_err(|_| crate::cgroup::send_signal(pid, libc::SIGKILL))
}

fn parse<T: serde::de::DeserializeOwned>(bundle: &Bundle, bytes: &[u8]) -> Result<T> {
    serde_json::from_slice(bytes).map_err(|source| ShimError::Json { path: bundle.path().join(CONFIG_FILE), source })
}

/// Selects the runtime and writes its copy of the configuration `bytes`, with resolved paths, to its state directory.
fn prepare_runtime(
    bundle: &Bundle,
    spec: &ShimSpec,
    view: &ConfigView,
    bytes: &[u8],
    rootfs: Rootfs,
    cgroup: &Cgroup,
) -> Result<Box<dyn Runtime>> {
    let state_dir = &bundle.path().join(&spec.state_dir);
    // These cgroups must exist before a runtime bind-mounts them.
    let systemd_cgroups = cgroup.create_for_systemd()?;
    let source = bundle.path().join(CONFIG_FILE);

    // Parsed as objects, so that indexing by key cannot panic.
    let mut config = Value::Object(parse(bundle, bytes)?);
    if let Some(key) = ["root", "process", "linux"].into_iter().find(|key| !config[key].is_object()) {
        return Err(ShimError::Runtime {
            action: "create",
            message: format!("{key} in {CONFIG_FILE} is not an object"),
        });
    }

    let mut env = view.env().to_vec();
    user_database::ensure_home(&mut env, view.uid(), &rootfs);
    config["process"]["env"] = json!(env);
    config["root"]["path"] = json!(view.root(bundle.path()).to_string_lossy());
    update_mounts(&mut config, view.mounts());

    // Hooks receive this directory as the bundle path, which by convention is named after the container.
    let dir = state_dir.join("bundle").join(&spec.container_id);
    let template = ExecTemplate {
        config: source.clone(),
        rootfs: view.root(bundle.path()),
        group_add: spec.group_add.clone(),
        implicit_term: spec.implicit_term,
        parsed: OnceCell::new(),
    };

    let runtime: Box<dyn Runtime> = if let Some(program) = &spec.runtime {
        config["process"]["cwd"] = json!(external::check_process(&rootfs, view.cwd(), view.additional_gids())?);
        Box::new(External::new(program, &spec.container_id, &dir, state_dir, template))
    } else {
        crate::cgroup::remove_limits(&mut config);
        label_mounts(&mut config);
        replace_dev_bind(&mut config, spec);
        let setup = RootfsSetup::take(&mut config, view, &rootfs, spec)?;
        let first = InitProcess::take(&mut config, setup, systemd_cgroups)
            .map_err(|error| ShimError::Json { path: source, source: error })?;
        Box::new(Embedded::new(spec, dir.clone(), state_dir.to_owned(), cgroup.clone(), first, template))
    };

    std::fs::create_dir_all(state_dir).map_err(ShimError::io("create", state_dir))?;
    // The environment may hold secrets.
    std::fs::DirBuilder::new().recursive(true).mode(0o700).create(&dir).map_err(ShimError::io("create", &dir))?;
    let path = dir.join(CONFIG_FILE);
    std::fs::write(&path, config.to_string()).map_err(ShimError::io("write", &path))?;
    Ok(runtime)
}

/// Removes the processes, cgroups and runtime state of a container whose creation failed.
fn clean_up_failed(spec: &ShimSpec, cgroup: &Cgroup, runtime: &mut dyn Runtime) {
    // Ignore errors here, so that the original failure is the one reported.
    let _ = cgroup.kill(crate::serve::reap_all);
    let _ = crate::cgroup::remove(spec);
    let _ = runtime.delete();
    crate::serve::reap_all();
}
