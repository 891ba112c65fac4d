//! The commands `create` and `run`.

use std::borrow::Cow;
use std::fs;
use std::path::PathBuf;

use oci_spec::runtime::{ContainerState, Process, Spec};
use runtime::hooks::Stage;
use runtime::{BindSources, Child, CreateOptions, Gate, Keyring, ProcessOptions, Stdio};

use crate::args::{Cli, CreateArgs, RunArgs};
use crate::cgroups::Placement;
use crate::container::{self, Container};
use crate::error::{Error, Result};
use crate::foreground::{self, Foreground};
use crate::process::Identity;
use crate::store::{Record, Store};
use crate::{json, launch};

/// Creates a container. When this process exits, the nearest subreaper adopts the container's process.
pub fn create(cli: &Cli, store: &Store, args: &CreateArgs) -> Result<()> {
    Creation::load(cli, store, args, true)?.create(Stdio::Inherit).map(drop)
}

/// Creates and starts a container. In the foreground, returns its exit code.
pub fn run(cli: &Cli, store: &Store, args: &RunArgs) -> Result<u8> {
    let creation = Creation::load(cli, store, &args.create, args.detach)?;
    let mut foreground = (!args.detach).then(Foreground::catch_signals).transpose()?;
    let stdio = foreground::stdio(foreground.as_mut(), creation.spec.process().as_ref())?;
    let (container, child) = creation.create(stdio)?;

    // As after `create`, the process now reports failures on its standard error.
    let Child { pidfd, terminal, error_pipe, .. } = child;
    drop(error_pipe);
    let code = container.start(&cli.log).and_then(|()| foreground.map_or(Ok(0), |it| it.wait(&pidfd, terminal)));

    if code.is_err() || !(args.detach || args.keep) {
        match container::delete(container.entry, true, &cli.log) {
            Ok(()) | Err(Error::NotFound(_)) => {}
            Err(error) => cli.log.warn(error),
        }
    }
    code
}

/// A checked request for a new container.
struct Creation<'a> {
    cli: &'a Cli,
    store: &'a Store,
    args: &'a CreateArgs,
    bundle: PathBuf,
    /// The content of `config.json`.
    config: Vec<u8>,
    spec: Spec,
    preserved_fds: u32,
}

impl<'a> Creation<'a> {
    fn load(cli: &'a Cli, store: &'a Store, args: &'a CreateArgs, detach: bool) -> Result<Self> {
        let bundle = fs::canonicalize(&args.bundle).map_err(Error::io("open the bundle", &args.bundle))?;
        let path = bundle.join("config.json");
        let config = fs::read(&path).map_err(Error::io("read", &path))?;
        let mut spec: Spec = json::parse_config(&config, &path, Some(&cli.log))?;

        let process = spec.process_mut().as_mut().ok_or(Error::Usage("config.json has no process"))?;
        launch::prepare(process, &args.launch, detach)?;
        let sockets = pass_activated_sockets(process).unwrap_or(0);
        let preserved_fds = u32::from(sockets) + u32::from(args.launch.preserve_fds);

        Ok(Self { cli, store, args, bundle, config, spec, preserved_fds })
    }

    fn create(&self, stdio: Stdio) -> Result<(Container, Child)> {
        let record = self.record()?;
        let (entry, lock) = self.store.reserve(&self.args.id)?;

        // Cleaning up kills everything in the cgroup, so a foreign one must never be recorded.
        if let Err(error) = record.cgroup.check_unused() {
            entry.remove(&lock)?;
            return Err(error);
        }

        let mut container = Container { entry, record };
        match self.set_up(&mut container, stdio) {
            Ok(child) => Ok((container, child)),
            Err(error) => {
                if let Err(error) = container.destroy(&lock, &self.cli.log) {
                    self.cli.log.warn(error);
                }
                Err(error)
            }
        }
    }

    fn record(&self) -> Result<Record> {
        let id = &self.args.id;
        let root = self.spec.root().as_ref().ok_or(Error::Usage("config.json has no root"))?;

        Ok(Record {
            state: runtime::hooks::state(&self.spec, id, &self.bundle, ContainerState::Creating, None),
            hooks: self.spec.hooks().clone().unwrap_or_default(),
            rootfs: self.bundle.join(root.path()),
            created: crate::log::now(),
            keyring: (!self.args.no_new_keyring).then(|| format!("_ses.{id}")),
            cgroup: Placement::plan(&self.spec, id, self.cli)?,
            init: None,
        })
    }

    fn set_up(&self, container: &mut Container, stdio: Stdio) -> Result<Child> {
        container.entry.save_record(&container.record)?;
        container.entry.save_config(&self.config)?;
        let _placeholder = container.record.cgroup.create()?;

        let child = self.spawn(container, stdio)?;
        self.register(container, &child).inspect_err(|_| launch::abandon(&child.pidfd))?;
        Ok(child)
    }

    fn spawn(&self, container: &Container, stdio: Stdio) -> Result<Child> {
        let cgroup = container.cgroup();
        let filter = launch::filter(&self.spec, self.store)?;

        let options = CreateOptions {
            id: &self.args.id,
            bundle: &self.bundle,
            gate: Gate::fifo(&container.entry.gate())?,
            no_pivot: self.args.no_pivot,
            create_cwd: true,
            step_timeout: None,
            sources: BindSources::default(),
            process: ProcessOptions {
                cgroup: &cgroup,
                stdio,
                filter: filter.as_ref(),
                keyring: container.record.keyring.as_deref().map_or(Keyring::Inherit, Keyring::Named),
                preserved_fds: self.preserved_fds,
            },
        };
        Ok(runtime::create(&with_hook_environment(&self.spec), options)?)
    }

    fn register(&self, container: &mut Container, child: &Child) -> Result<()> {
        container.record.init = Some(Identity::of(child.pid).map_err(Error::system("inspect the new process"))?);
        container.entry.save_record(&container.record)?;
        launch::publish(child, &self.args.launch)
    }
}

/// Adds the environment of the hooks that `create` runs outside the container. The result must not be saved, because
/// the environment may contain secrets.
#[allow(deprecated)] // dockerd still uses `prestart`
fn with_hook_environment(spec: &Spec) -> Cow<'_, Spec> {
    let Some(mut hooks) = spec.hooks().clone() else { return Cow::Borrowed(spec) };
    let completed = |stage: Stage| stage.hooks(spec).iter().map(launch::with_environment).collect::<Vec<_>>();
    hooks.set_prestart(Some(completed(Stage::Prestart)));
    hooks.set_create_runtime(Some(completed(Stage::CreateRuntime)));

    let mut spec = spec.clone();
    spec.set_hooks(Some(hooks));
    Cow::Owned(spec)
}

/// Sets the variables for the sockets that systemd passed to this process, and returns their number.
///
/// Source: sd_listen_fds(3).
fn pass_activated_sockets(process: &mut Process) -> Option<u16> {
    std::env::var("LISTEN_PID").ok().filter(|pid| pid.parse() == Ok(std::process::id()))?;
    let count: u16 = std::env::var("LISTEN_FDS").ok()?.parse().ok()?;

    let mut variables = vec![format!("LISTEN_FDS={count}"), "LISTEN_PID=1".to_owned()];
    variables.extend(std::env::var("LISTEN_FDNAMES").map(|names| format!("LISTEN_FDNAMES={names}")));
    launch::set_variables(process, &variables);
    Some(count)
}
