//! The `RUN` instruction: runs a container from the current stage and commits its changes as a layer.

use std::collections::BTreeMap;
use std::sync::Arc;

use agent::archive::FileOperation;
use agent::containers::{ContainerManager, CreateContainer, FileScope, WaitCondition};
use agent::executor::resolve_build_devices;
use agent::mounts::SecretPayloads;
use agent::offload::blocking;
use agent::record::BUILD_LABEL;
use agent::server::upload;
use agent::shim_client::{self, Event};
use api::image as wire;
use futures::FutureExt;
use model::{ContainerId, ContainerSpec, DeviceRequest, HealthTest, Healthcheck, NetworkMode};
use oci::manifest::Platform;
use parking_lot::Mutex;
use tokio::sync::oneshot;
use wire::build_output::Output;

use super::builder::Builder;
use super::error::{BuildError, Result};
use super::mounts::PreparedMounts;
use super::stage::{StageCursor, Step, StepLayer};
use super::state::StageState;
use crate::dockerfile::{Command, HOSTNAME, Instruction, Run, Scope, shell_form};

/// Number of trailing output bytes repeated in the error message when a process fails.
const OUTPUT_TAIL_BYTES: usize = 4 << 10;

impl Builder {
    pub(super) async fn run_step(
        self: &Arc<Builder>,
        cursor: &mut StageCursor<'_>,
        state: &mut StageState,
        instruction: &Instruction,
        run: &Run,
    ) -> Result<()> {
        let name = self.next_step_name(cursor, state, &instruction.text);
        let args = argv(state, run);
        let network = effective_network(run.network.as_deref(), self.start.network.as_deref()).to_owned();
        self.check_entitlements(run)?;
        let mounts = self.parse_mounts(state, run)?;
        let base_key = || {
            let mut key = state.key("run");
            let config = &state.config.config;
            let platform = state.config.platform().normalize().to_string();
            key.field(platform).list(&args).list(&config.env).field(&config.user).field(&config.working_dir);
            let values = state.scope.values().filter(|(name, _)| !Scope::is_proxy(name));
            key.list(values.flat_map(|(name, value)| [name, value]));
            key.field(&network).list(run.security.iter());
            key.list(run.heredocs.iter().flat_map(|own| [&own.name, &own.content]));

            // As in BuildKit, mount options are part of the key, because they can change a mount's path or make it
            // read-only.
            for mount in &run.mounts {
                key.field(mount);
            }

            for device in &run.devices {
                key.field(format!("device {}", device.name));
            }

            if let Some(name) = self.hostname() {
                key.field(format!("hostname {name}"));
            }
            key
        };

        let key = self.hash_mounts(&mounts, base_key(), false).await?.finish();
        let content_key = self.has_stage_mounts(&mounts).then(|| {
            let mounts = mounts.clone();
            let key = base_key();
            async move { Ok(self.hash_mounts(&mounts, key, true).await?.finish()) }.boxed()
        });

        let step = Step { name, created_by: history(state, &args), key, content_key };
        let snapshot = state.clone();
        let run = run.clone();
        let no_cache = self.skips_cache(cursor);
        self.execute_step(cursor, state, step, |number| async move {
            check_platform(&snapshot.config.platform(), &self.options.host)
                .map_err(|it| self.with_cluster_advice(it))?;
            let mounted = self.prepare_mounts(mounts, no_cache).await?;
            self.run_container(number, snapshot, run, args, network, mounted).await
        })
        .await
    }

    /// Rejects a `RUN` that needs an entitlement the caller did not grant. `--network host` on the build grants
    /// `network.host` to every `RUN`.
    fn check_entitlements(&self, run: &Run) -> Result<()> {
        let has_host_network = self.start.host_network || self.start.network.as_deref() == Some("host");
        let entitlement = if run.security.as_deref() == Some("insecure") && !self.start.insecure {
            "security.insecure"
        } else if run.network.as_deref() == Some("host") && !has_host_network {
            "network.host"
        } else if !run.devices.is_empty() && !self.start.devices {
            "device"
        } else {
            return Ok(());
        };

        let message =
            format!("{entitlement} is not allowed: use --allow {entitlement}, or entitlements in a Compose file");
        Err(BuildError::invalid(message))
    }

    /// Resolves the CDI devices of a `RUN` on this node. Missing devices are skipped with a warning unless they are
    /// required.
    async fn devices(&self, run: &Run) -> Result<Vec<DeviceRequest>> {
        let mut device_ids = Vec::new();
        for device in &run.devices {
            let name = device.name.clone();
            let directories = self.node.host.cdi.clone();
            let found = blocking("looking for devices", move || Ok(resolve_build_devices(&name, &directories))).await?;
            if found.is_empty() {
                let text = format!("no file in the node's CDI directories describes the device {}", device.name);
                if device.required {
                    return Err(BuildError::invalid(text));
                }
                self.client.send(Output::Warning(format!("[Warning] {text}: RUN continues without it"))).await?;
            }
            device_ids.extend(found);
        }

        let request = DeviceRequest { driver: model::CDI.to_owned(), device_ids, ..DeviceRequest::default() };
        Ok(if request.device_ids.is_empty() { Vec::new() } else { vec![request] })
    }

    async fn run_container(
        self: &Arc<Builder>,
        number: u32,
        state: StageState,
        run: Run,
        args: Vec<String>,
        network: String,
        mounted: PreparedMounts,
    ) -> Result<StepLayer> {
        let image = self.temporary_image(&state).await?;
        let network = match network.as_str() {
            "none" => NetworkMode::None,
            "host" => NetworkMode::Host,
            name if self.start.classic && !matches!(name, "default" | "bridge") => named_network(name),
            _ => NetworkMode::default(),
        };

        let mut env = self.run_env(&state);
        env.extend(mounted.env.clone());
        let mut spec = ContainerSpec {
            image,
            entrypoint: Some(Vec::new()),
            command: Some(mounted.command(&args)),
            env,
            labels: BTreeMap::from([(BUILD_LABEL.to_owned(), "run".to_owned())]),
            hostname: (network != NetworkMode::Host && !network.is_shared())
                .then(|| self.hostname().unwrap_or("buildkitsandbox").to_owned()),
            privileged: run.security.as_deref() == Some("insecure"),
            device_requests: self.devices(&run).await?,
            mounts: mounted.mounts.clone(),
            secrets: mounted.secrets.clone(),
            configs: mounted.configs.clone(),
            healthcheck: Some(Healthcheck { test: Some(HealthTest::Disabled), ..Healthcheck::default() }),
            log: model::LogConfig { driver: model::LogDriver::None, ..model::LogConfig::default() },
            ..self.template.clone()
        };

        let _turn = match &self.confinement {
            Some(stack) => Some(stack.admit_run(&mut spec, &network).await?),
            None => None,
        };

        let contents = SecretPayloads { secrets: mounted.secret_data.clone(), configs: mounted.config_data.clone() };
        let request = CreateContainer { spec, network, contents, ..CreateContainer::default() };
        let containers = self.node.containers.clone();

        // Spawn a separate task, so that creation completes and the container is removed even if the build is cancelled
        // meanwhile.
        let creating = tokio::spawn(async move {
            let id = containers.create(request).await?.id;
            Ok::<_, agent::Error>((id, ContainerGuard { containers, id: Some(id) }))
        });
        let (id, container) = creating.await.map_err(|_| agent::Error::Thread("creating a container"))??;
        let (code, tail) = tokio::select! {
            ended = self.run_and_stream(id, number) => ended?,
            error = agent::space::reserve_reached(self.node.containers.paths().data()) => return Err(error.into()),
        };

        if code != 0 {
            let program = args.join(" ");
            container.remove().await?;
            return Err(BuildError::process_failed(&program, code, tail));
        }

        let layer = self.commit_layer(id, &mounted).await;
        container.remove().await?;
        layer
    }

    /// Assembles the stage's current state into a temporary image for creating containers, and returns its ID.
    async fn temporary_image(&self, state: &StageState) -> Result<String> {
        let mut config = state.config.clone();
        // These settings apply to the finished image, not to build containers.
        config.config.volumes.clear();
        config.config.exposed_ports.clear();
        config.config.healthcheck = None;
        let image = image::Store::assemble(&config, &state.layers)?;
        Ok(self.hold_image(image))
    }

    /// Returns the hostname for build containers, if the caller set one.
    fn hostname(&self) -> Option<&str> {
        self.start.args.get(HOSTNAME).map(String::as_str).filter(|name| !name.is_empty())
    }

    /// Returns the variables that add to or override the image's environment: proxy settings and `ARG` values.
    fn run_env(&self, state: &StageState) -> BTreeMap<String, String> {
        let is_set = |name: &str| state.config.config.env_value(name).is_some();
        let mut env = BTreeMap::new();
        for (name, value) in self.start.args.iter().filter(|(name, _)| Scope::is_proxy(name)) {
            // Programs disagree about the case of these names, so BuildKit sets both.
            let names = [name.to_ascii_lowercase(), name.to_ascii_uppercase()];
            env.extend(names.into_iter().filter(|name| !is_set(name)).map(|name| (name, value.clone())));
        }

        env.extend(state.scope.values().map(|(name, value)| (name.to_owned(), value.to_owned())));
        env
    }

    /// Runs the container and streams its output to the client. Returns the exit code and the tail of the output.
    async fn run_and_stream(&self, id: ContainerId, number: u32) -> Result<(i32, String)> {
        let sender = self.client.sender();
        let tail = Arc::new(Mutex::new(Vec::new()));
        let (done, all) = oneshot::channel();
        let kept = tail.clone();
        let hook = move |bundle: std::path::PathBuf| async move {
            let session = shim_client::attach(&bundle, false).await?;
            tokio::spawn(async move {
                let mut output = session.output;
                while let Ok(Some(event)) = output.next().await {
                    let (text, stderr) = match event {
                        Event::Stdout(bytes) => (bytes, false),
                        Event::Stderr(bytes) => (bytes, true),
                        Event::Exit { .. } => break,
                        _ => continue,
                    };

                    keep_tail(&kept, &text);
                    let log = wire::BuildLog { step: number, text: text.to_vec(), stderr };
                    let message = wire::BuildOutput { output: Some(Output::Log(log)) };
                    if sender.send(Ok(message)).await.is_err() {
                        break;
                    }
                }
                let _ = done.send(());
            });
            Ok(())
        };

        self.node.containers.start_attached(id, hook).await?;
        let _ = all.await;
        let waited = self.node.containers.wait(id, WaitCondition::NotRunning).await?;
        let tail = String::from_utf8_lossy(&tail.lock()).into_owned();
        Ok((waited.exit_code, tail))
    }

    /// Stores the container's filesystem changes as a layer.
    async fn commit_layer(&self, id: ContainerId, mounted: &PreparedMounts) -> Result<StepLayer> {
        let newest = self.start.source_date_epoch;
        let task = FileOperation::Layer { mount_points: mounted.targets.clone(), newest };
        let task = self.node.containers.files(id, FileScope::Layers, task).await?;
        let (failed, failure) = oneshot::channel();
        let upload = upload::from_task(task, failed);
        let store = self.store.clone();
        let layer = blocking("committing the changes of a RUN step", move || Ok(store.add_layer(upload)?)).await;
        match (layer, failure.await) {
            (Err(_), Ok(error)) => Err(error.into()),
            (layer, _) => Ok(Some(layer?)),
        }
    }
}

/// Chooses the network mode of a `RUN`. As in BuildKit, `default` falls back to the build's network mode.
fn effective_network<'a>(own: Option<&'a str>, all: Option<&'a str>) -> &'a str {
    own.filter(|own| *own != "default").or(all).unwrap_or("default")
}

/// Parses the network modes that only the classic builder has: `container:NAME` and the name of a network.
fn named_network(name: &str) -> NetworkMode {
    match name.strip_prefix("container:") {
        Some(container) => NetworkMode::Container(container.to_owned()),
        None => NetworkMode::Networks(vec![model::AttachmentSpec { network: name.to_owned(), ..Default::default() }]),
    }
}

/// Fails if this machine cannot run binaries for `platform`, either natively or through emulation.
fn check_platform(platform: &Platform, host: &Platform) -> Result<()> {
    let architecture = platform.architecture.as_str();
    let is_native = architecture == host.architecture || (architecture == "386" && host.architecture == "amd64");
    if platform.os == host.os && (is_native || has_emulator(architecture)) {
        return Ok(());
    }
    Err(BuildError::invalid(format!(
        "cannot execute RUN for {platform} on {host}: the kernel has no interpreter for that architecture. Install one (Debian's qemu-user-static), or run the stage natively (FROM --platform=$BUILDPLATFORM) and only copy from it"
    )))
}

/// Returns whether `binfmt_misc` has an interpreter for `architecture` with the `F` flag. The flag is required because
/// the interpreter's file does not exist inside the container.
pub fn has_emulator(architecture: &str) -> bool {
    let name = match architecture {
        "amd64" => "x86_64",
        "arm64" => "aarch64",
        "386" => "i386",
        "mips64le" => "mips64el",
        "mipsle" => "mipsel",
        other => other,
    };
    let entry = std::fs::read_to_string(format!("/proc/sys/fs/binfmt_misc/qemu-{name}")).unwrap_or_default();
    let mut flags = entry.lines().filter_map(|line| line.strip_prefix("flags:"));
    entry.starts_with("enabled") && flags.any(|flags| flags.contains('F'))
}

fn keep_tail(tail: &Mutex<Vec<u8>>, text: &[u8]) {
    let mut tail = tail.lock();
    tail.extend_from_slice(text);
    let over = tail.len().saturating_sub(OUTPUT_TAIL_BYTES);
    tail.drain(..over);
}

/// Builds the command line of a `RUN`. A lone heredoc is run by the shell, or executed directly if it starts with `#!`.
/// Heredocs that accompany a command are passed to the shell as part of it.
fn argv(state: &StageState, run: &Run) -> Vec<String> {
    let line = match &run.command {
        Command::Exec(args) => return args.clone(),
        Command::Shell(line) => line,
    };
    let name = line.trim_start_matches(|c: char| c.is_ascii_digit()).strip_prefix("<<");
    let alone = run.heredocs.len() == 1
        && name.is_some_and(|name| name.trim_start_matches('-').split_whitespace().count() == 1);

    match run.heredocs.first().filter(|_| alone) {
        Some(own) if own.content.starts_with("#!") => vec![format!("{}/{}", super::mounts::SCRIPTS_DIR, own.name)],
        Some(own) => shell_form(&state.config.config, &own.content),
        None => {
            let below = run.heredocs.iter().map(|own| format!("\n{}{}", own.content, own.name));
            shell_form(&state.config.config, &format!("{line}{}", below.collect::<String>()))
        }
    }
}

/// Formats a `RUN` for the image history as Docker does: `RUN |1 A=b /bin/sh -c make`.
fn history(state: &StageState, args: &[String]) -> String {
    let values: Vec<String> = state.scope.values().map(|(name, value)| format!("{name}={value}")).collect();
    match values.is_empty() {
        true => format!("RUN {}", args.join(" ")),
        false => format!("RUN |{} {} {}", values.len(), values.join(" "), args.join(" ")),
    }
}

/// Removes a build container when dropped, however the build ends.
struct ContainerGuard {
    containers: ContainerManager,
    id: Option<ContainerId>,
}

impl ContainerGuard {
    async fn remove(mut self) -> Result<()> {
        if let Some(id) = self.id.take() {
            self.containers.remove(id, true, true).await?;
        }
        Ok(())
    }
}

impl Drop for ContainerGuard {
    fn drop(&mut self) {
        if let (Some(id), Ok(runtime)) = (self.id, tokio::runtime::Handle::try_current()) {
            let containers = self.containers.clone();
            runtime.spawn(async move {
                if let Err(error) = containers.remove(id, true, true).await {
                    tracing::warn!(container = %id.short(), %error, "failed to remove the container of a finished build");
                }
            });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_network_falls_back_to_build_network() {
        for (own, all, expected) in [
            (None, None, "default"),
            (Some("default"), None, "default"),
            (Some("default"), Some("none"), "none"),
            (Some("default"), Some("host"), "host"),
            (Some("none"), Some("host"), "none"),
        ] {
            assert_eq!(effective_network(own, all), expected, "{own:?} {all:?}");
        }
    }
}
