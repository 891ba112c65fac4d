//! The shim's lifecycle: reads the bundle, detaches from the daemon, creates the container and supervises it.

use std::cell::OnceCell;
use std::path::Path;

use cgroup::Cgroup;
use model::shim::{CONFIG_FILE, ERROR_FILE, EXIT_FILE, Report, SOCKET_FILE, ShimSpec};
use runtime::mount::{BindSources, Mount};
use runtime::mount_targets;
use runtime::rootfs::Rootfs;

use crate::bundle::Bundle;
use crate::config::{Config, HostInfo};
use crate::error::{Result, ShimError};
use crate::log::Log;
use crate::runtime::embedded::Embedded;
use crate::runtime::external::{self, External};
use crate::runtime::process::ExecTemplate;
use crate::runtime::{Launched, NewContainer, Runtime};
use crate::serve::{Supervisor, SupervisorParts, create_stdio, send_report};
use crate::{binds, daemonize, namespaces, overlay, shared_namespaces, userns};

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
    let api_socket = spec.api_socket.map(|config| bundle.listen_for_api(config)).transpose()?;
    let mut config = read_config(&bundle)?;
    let host = HostInfo {
        unified_cgroups: cgroup::is_unified(),
        oom_score_adj: daemonize::oom_score_adj(),
        may_lower_oom_score: daemonize::may_lower_oom_score(),
    };

    config.validate(&spec, host)?;
    if let Some(program) = &spec.runtime {
        external::check_binary(program)?;
    }

    let log = Log::open(&spec.log)?;
    let namespace_sources = shared_namespaces::NamespaceSources::open(&spec.namespace_sources)?;
    let sources = binds::capture(&Mount::parse_all(&config.oci, bundle.path()))?;
    daemonize::detach_from_parent()?;

    // The configuration refers to staged namespaces by their staging path, so add their source paths.
    let staged = spec.users.iter().flat_map(|users| &users.binds).filter(|bind| bind.namespace);
    let joined = config.joined_namespaces().chain(staged.map(|bind| bind.source.as_path()));
    namespaces::unmount_others(&spec.namespace_dirs, joined)?;

    // This reads the mount table, so do it only after the other containers' namespace mounts have been removed.
    let cgroup = Cgroup::for_container(&spec.cgroup)?;
    spec.scope.as_ref().map_or(Ok(()), cgroup::scope::enter)?;

    let root = config.root(bundle.path())?;
    let users = spec.users.as_ref().map(userns::UserNamespace::open).transpose()?;
    if let Some(users) = &spec.users {
        userns::mount_staging_dir(users)?;
    }
    if let Some(snapshot) = &spec.snapshot {
        overlay::mount_snapshot(snapshot, &root, config.mount_label(), users.as_ref())?;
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
    std::fs::create_dir_all(&state_dir).map_err(ShimError::io("create", &state_dir))?;
    drop(users);
    bundle.reserve_exit_record();

    let (io, shim_io) = create_stdio(spec.terminal, spec.stdin, spec.runtime.as_deref())?;
    let mut runtime = select_runtime(&bundle, &spec, &config, &root, &cgroup);
    let created = prepare_config(&mut config, &bundle, &spec, &sources)
        .and_then(|()| {
            let container = NewContainer { spec: &spec, config: &config, bundle: bundle.path(), sources, io };
            launch(runtime.as_mut(), container, &cgroup)
        })
        .and_then(|launched| namespace_sources.ensure_alive().map(|()| launched));
    drop(namespace_sources);
    drop(config);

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

fn read_config(bundle: &Bundle) -> Result<Config> {
    let bytes = bundle.read(CONFIG_FILE)?;
    serde_json::from_slice(&bytes).map_err(|source| ShimError::Json { path: bundle.path().join(CONFIG_FILE), source })
}

fn select_runtime(bundle: &Bundle, spec: &ShimSpec, config: &Config, root: &Path, cgroup: &Cgroup) -> Box<dyn Runtime> {
    let state_dir = bundle.path().join(&spec.state_dir);
    let template = ExecTemplate {
        config: bundle.path().join(CONFIG_FILE),
        rootfs: root.to_owned(),
        group_add: spec.group_add.clone(),
        implicit_term: spec.implicit_term,
        parsed: OnceCell::new(),
    };

    if let Some(program) = &spec.runtime {
        // Hooks receive this directory as the bundle path, which by convention is named after the container.
        let config_dir = state_dir.join("bundle").join(&spec.container_id);
        return Box::new(External::new(program, &spec.container_id, &config_dir, &state_dir, template));
    }

    let cgroup = if config.has_delegated_cgroup(spec) { cgroup.delegated_child() } else { cgroup.clone() };
    Box::new(Embedded::new(state_dir, cgroup, template))
}

/// Resolves the paths that the image controls, if an external runtime or a shared bind needs that in advance.
fn prepare_config(config: &mut Config, bundle: &Bundle, spec: &ShimSpec, shared: &BindSources) -> Result<()> {
    if spec.runtime.is_none() && shared.is_empty() {
        return Ok(());
    }

    let root = config.root(bundle.path())?;
    let mut rootfs = Rootfs::open(&root)?;
    mount_targets::resolve_in_advance(&mut config.oci, bundle.path(), &mut rootfs)?;
    binds::check_nothing_below(&Mount::parse_all(&config.oci, bundle.path()))?;

    if spec.runtime.is_some() {
        external::adapt_config(&mut config.oci, root, &rootfs)?;
    }
    Ok(())
}

/// Creates the container's cgroup and its init process, which has not run any code from the image yet.
fn launch(runtime: &mut dyn Runtime, container: NewContainer<'_>, cgroup: &Cgroup) -> Result<Launched> {
    let NewContainer { spec, config, .. } = container;
    // The cgroups must exist before a runtime bind-mounts them.
    if !config.has_delegated_cgroup(spec) {
        cgroup.create()?;
        return runtime.create(container);
    }

    cgroup.delegated_child().create()?;
    let launched = runtime.create(container)?;

    // The container may change its own cgroup, so the parent must enforce the same rules.
    let resources = config.oci.linux().as_ref().and_then(|linux| linux.resources().as_ref());
    cgroup.set_devices(resources.and_then(|resources| resources.devices().as_deref()).unwrap_or_default())?;
    cgroup.delegate_child(spec.users.as_ref().map(|users| &users.map))?;
    Ok(launched)
}

/// Removes the processes, cgroups and runtime state of a container whose creation failed.
fn clean_up_failed(spec: &ShimSpec, cgroup: &Cgroup, runtime: &mut dyn Runtime) {
    // Ignore errors here, so that the original failure is the one reported.
    let _ = cgroup.kill(crate::serve::reap_all);
    let _ = crate::cgroup::remove(spec);
    let _ = runtime.delete();
    crate::serve::reap_all();
}
