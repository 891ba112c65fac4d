//! `orca compose run`: runs a command in a one-off container of a service.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

use api::control::plan_request::Change;
use api::control::{ApplyStackRequest, ListServicesRequest, Recreate};
use api::node::{AttachStart, CreateContainerRequest, CreateContainerResponse, StartContainerRequest};
use clap::Args;
use compose::orphans::{self, OrphanPolicy};
use compose::{DryRunStep, WaitCondition, containers, local_node, version_skew, wait};
use model::{AttachConfig, AttachmentSpec, ContainerSpec, NetworkMode, RestartPolicy, ServiceMode, ServiceSpec, Stack};

use super::project::{LoadedProject, ProjectArgs};
use super::{build, create, pull};
use crate::client::{Client, DaemonTarget};
use crate::commands::container::attach;
use crate::commands::container::run::remove_after_failure;
use crate::error::{Error, Result};
use crate::opts::{flags, mounts};
use crate::output::progress::Progress;
use crate::output::{dry_run, format, reporter, terminal};
use crate::stdio;

/// Arguments of `orca compose run`.
#[derive(Debug, Args)]
pub struct RunArgs {
    /// Run the container in the background and print its name
    #[arg(short, long)]
    detach: bool,
    /// Automatically remove the container when it exits
    #[arg(long)]
    rm: bool,
    /// Assign a name to the container
    #[arg(long)]
    name: Option<String>,
    /// Override the entrypoint (split into words as in a shell); an empty value clears it
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    /// Set environment variables
    #[arg(short, long, value_name = "KEY[=VALUE]")]
    env: Vec<String>,
    /// Set environment variables from a file
    #[arg(long, value_name = "FILE")]
    env_from_file: Vec<PathBuf>,
    /// Run as the specified user and group
    #[arg(short, long, value_name = "USER[:GROUP]")]
    user: Option<String>,
    /// Working directory inside the container
    #[arg(short, long, value_name = "DIR")]
    workdir: Option<String>,
    /// Add or override a label
    #[arg(short, long, alias = "labels", value_name = "KEY[=VALUE]", value_parser = flags::label)]
    label: Vec<String>,
    /// Mount a volume or a host path
    #[arg(short, long, alias = "volumes", value_name = "[SOURCE:]TARGET[:OPTIONS]")]
    volume: Vec<String>,
    /// Publish a container's ports to the host
    #[arg(short, long, value_name = "PORT", conflicts_with = "service_ports")]
    publish: Vec<String>,
    /// Publish all of the service's ports to the host
    #[arg(short = 'P', long)]
    service_ports: bool,
    /// Use the service's network aliases in the networks that the container connects to
    #[arg(long)]
    use_aliases: bool,
    /// Build the service's image before starting the container, even if it exists
    #[arg(long)]
    build: bool,
    /// Suppress the build output
    #[arg(long)]
    quiet_build: bool,
    /// Don't start the services that this service depends on
    #[arg(long)]
    no_deps: bool,
    /// Add Linux capabilities
    #[arg(long, value_name = "CAPABILITY")]
    cap_add: Vec<String>,
    /// Drop Linux capabilities
    #[arg(long, value_name = "CAPABILITY")]
    cap_drop: Vec<String>,
    /// Disable pseudo-TTY allocation
    #[arg(short = 'T', long = "no-tty", alias = "no-TTY")]
    no_tty: bool,
    /// Allocate a pseudo-TTY (enabled by default when run from a terminal)
    #[arg(short, long, conflicts_with = "no_tty")]
    tty: bool,
    /// Keep standard input open (enabled by default)
    #[arg(short, long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    interactive: bool,
    /// Pull images before running: always, missing, never, or policy (use each service's pull_policy)
    #[arg(long, value_enum, default_value_t, value_name = "POLICY", hide_possible_values = true)]
    pull: pull::PullFlag,
    /// Pull without printing progress information
    #[arg(long)]
    quiet_pull: bool,
    /// Remove containers for services not defined in the Compose file
    #[arg(long)]
    remove_orphans: bool,
    /// Suppress pull and build progress
    #[arg(short, long)]
    quiet: bool,
    /// Service name
    service: String,
    /// Command and its arguments
    #[arg(trailing_var_arg = true, allow_hyphen_values = true)]
    command: Vec<String>,
}

/// Runs a command in a one-off container.
pub async fn run(host: &DaemonTarget, project: &ProjectArgs, args: RunArgs) -> Result<()> {
    let loaded = project.load(std::slice::from_ref(&args.service))?;
    let create_options = create::CreateFlags::default();
    let before = async |part: Stack, provider: &compose_spec::Provider| {
        create_options.start_provider_deps(&mut Client::connect_or_start(host).await?, &loaded, part, provider).await
    };
    let requested = std::slice::from_ref(&args.service);
    let mut stack = loaded.stack_with_providers(requested, args.no_deps, &[], host.dry_run, before).await?;
    // As in Compose, `pre_start` steps do not run for one-off containers.
    stack.services.retain(|spec| spec.step_of.as_ref() != Some(&args.service));
    let (service, contents) = find_service(&stack, &args.service)?;
    let on_terminal = terminal::stdin_is_terminal() && terminal::stdout_is_terminal();
    let tty = !args.no_tty && !args.detach && (args.tty || on_terminal);
    if tty && args.interactive {
        terminal::require_tty()?;
    }
    let request = create_request(&args, &loaded, service, contents, tty)?;
    let mut client = Client::connect_or_start(host).await?;
    start_dependencies(&mut client, &loaded, stack, &args, host.dry_run).await?;
    if host.dry_run {
        let name = request.name.unwrap_or_default();
        dry_run::print(["Created", "Started"].map(|action| DryRunStep::new("Container", name.clone(), action)));
        return Ok(());
    }
    let created = create_container(&mut client, &request).await?;
    if args.detach {
        let started = client.node.start_container(StartContainerRequest { container: created.id.clone() }).await;
        if let Err(status) = started {
            remove_after_failure(&mut client, args.rm, &created.id).await;
            return Err(status.into());
        }
        return format::write(&format!("{}\n", created.name));
    }
    let stdin = args.interactive;
    let detach = Some(stdio::detach_keys(None)?);
    let options = stdio::AttachOptions { stdin, tty, detach, ..stdio::AttachOptions::default() };
    let size = if tty { terminal::size() } else { None };
    let start = AttachStart { container: created.id.clone(), stdin, start_container: true, logs: false, size };
    match attach::attach_streams(&mut client, start, options).await {
        Ok(code) => attach::exit_result(code),
        Err(error) => {
            remove_after_failure(&mut client, args.rm, &created.id).await;
            Err(error)
        }
    }
}

/// How long to wait for a newly created network to become available on this node.
const NETWORK_TIMEOUT: Duration = Duration::from_secs(10);

/// Creates the container. Retries for up to `NETWORK_TIMEOUT` if one of its networks is not available on this node yet.
async fn create_container(client: &mut Client, request: &CreateContainerRequest) -> Result<CreateContainerResponse> {
    let deadline = tokio::time::Instant::now() + NETWORK_TIMEOUT;
    loop {
        match client.node.create_container(request.clone()).await {
            Ok(created) => return Ok(created.into_inner()),
            Err(status)
                if status.code() == tonic::Code::NotFound
                    && status.message().starts_with("network ")
                    && tokio::time::Instant::now() < deadline =>
            {
                tokio::time::sleep(Duration::from_millis(25)).await;
            }
            Err(status) => return Err(status.into()),
        }
    }
}

/// The contents of a service's secrets and configs. The client must send them to the daemon, because the managers
/// distribute them only to tasks, and a one-off container has no task.
struct SecretsAndConfigs {
    secrets: Vec<Vec<u8>>,
    configs: Vec<Vec<u8>>,
}

fn find_service(stack: &Stack, key: &str) -> Result<(ServiceSpec, SecretsAndConfigs)> {
    let found = stack.services.iter().find(|service| service.key() == key).cloned();
    let service = found.ok_or_else(|| Error::NotFound { kind: "service", name: key.to_owned() })?;
    let container = &service.container;
    let secret = container.secrets.iter().find(|file| file.template).map(|file| &file.secret);
    if let Some(name) = secret.or(container.configs.iter().find(|file| file.template).map(|file| &file.config)) {
        return Err(Error::Compose(format!(
            "{name} is a template, which can be rendered only for service tasks, not for one-off containers"
        )));
    }
    let missing = |kind: &'static str, name: &str| Error::NotFound { kind, name: name.to_owned() };
    let secret = |name: &str| {
        let spec = stack.secrets.iter().find(|spec| spec.name == name);
        spec.map(|spec| spec.data.reveal().to_vec()).ok_or_else(|| missing("secret", name))
    };
    let config = |name: &str| {
        let spec = stack.configs.iter().find(|spec| spec.name == name);
        spec.map(|spec| spec.data.clone()).ok_or_else(|| missing("config", name))
    };
    let secrets = service.container.secrets.iter().map(|file| secret(&file.secret)).collect::<Result<_>>()?;
    let configs = service.container.configs.iter().map(|file| config(&file.config)).collect::<Result<_>>()?;
    Ok((service, SecretsAndConfigs { secrets, configs }))
}

/// Starts the dependencies of the service to run. If that service is not deployed yet, it is deployed with zero
/// replicas so that its networks are created.
async fn start_dependencies(
    client: &mut Client,
    loaded: &LoadedProject,
    mut stack: Stack,
    args: &RunArgs,
    dry_run: bool,
) -> Result<()> {
    let session = reporter::session(client);
    local_node::pin(&session, &mut stack).await?;
    local_node::resolve_networks(&session, &mut stack).await?;
    ensure_images(client, loaded, &stack, args, dry_run).await?;
    match (args.remove_orphans, dry_run) {
        (true, true) => orphans::dry_run(&session, &loaded.project, OrphanPolicy::Remove).await?,
        (true, false) => orphans::handle(&session, &loaded.project, OrphanPolicy::Remove).await?,
        (false, _) => {}
    }
    let own = stack.services.iter().find(|service| service.key() == args.service);
    let needs = own.map(|service| service.depends_on.clone()).unwrap_or_default();
    let listed = ListServicesRequest { stack: Some(stack.name.clone()) };
    let deployed = client.control.list_services(listed).await?.into_inner().services;
    let is_deployed =
        deployed.into_iter().filter_map(|service| service.spec?.stack).any(|member| member.key == args.service);
    stack.services.retain(|service| !is_deployed || service.key() != args.service);
    for service in stack.services.iter_mut().filter(|service| service.key() == args.service) {
        service.mode = ServiceMode::Replicated { replicas: 0 };
    }
    let keys: Vec<String> = stack.services.iter().map(|service| service.key().to_owned()).collect();
    let started: Vec<String> = keys.iter().filter(|key| **key != args.service).cloned().collect();
    let request = ApplyStackRequest {
        stack: Some(stack.clone().into()),
        recreate: Recreate::Never.into(),
        remove_orphans: false,
        start_stopped: true,
        no_start: false,
        keep_replicas: keys,
        ..ApplyStackRequest::default()
    };
    if dry_run {
        dry_run::print(compose::dry_run::steps(&session, Change::ApplyStack(request)).await?);
        return Ok(());
    }
    version_skew::warn_for_stack(&session, &request).await?;
    let since = client.control.apply_stack(request).await?.into_inner().version;
    let mut progress = Progress::new();
    wait::converge(&session, &mut progress, &stack.name, &started, WaitCondition::Started, since).await?;
    let needs = needs.into_iter().filter(|(key, _)| started.contains(key)).collect();
    Ok(wait::wait_for_dependencies(&session, &mut progress, &stack.name, needs, since).await?)
}

/// Pulls and builds the required images, or prints those steps in a dry run.
async fn ensure_images(
    client: &mut Client,
    loaded: &LoadedProject,
    stack: &Stack,
    args: &RunArgs,
    dry_run: bool,
) -> Result<()> {
    let needed: BTreeSet<&str> = stack.services.iter().map(|service| service.key()).collect();
    if dry_run {
        let images = pull::images_to_pull(client, loaded, &needed, args.pull).await?;
        dry_run::print(images.into_iter().map(|image| DryRunStep::new("Image", image, "Pulled")));
        dry_run::print(compose::dry_run::new_volumes(&reporter::session(client), stack).await?);
        let built = build::images_to_build(client, loaded, &needed, build::BuildFlags::default()).await?;
        dry_run::print(built.into_iter().map(|image| DryRunStep::new("Image", image, "Built")));
    } else {
        pull::ensure_images(client, loaded, &needed, args.pull, args.quiet_pull || args.quiet).await?;
        let flags = build::BuildFlags { quiet_build: args.quiet_build || args.quiet, ..build::BuildFlags::default() };
        build::ensure_images(client, loaded, &needed, flags).await?;
        if args.build {
            let own = std::iter::once(args.service.clone()).collect();
            build::build_services(client, loaded, &own, flags.quiet_build).await?;
        }
    }
    Ok(())
}

fn create_request(
    args: &RunArgs,
    loaded: &LoadedProject,
    service: ServiceSpec,
    contents: SecretsAndConfigs,
    tty: bool,
) -> Result<CreateContainerRequest> {
    let ports = match args.service_ports {
        true => service.ports.clone(),
        false => flags::all_ports(&args.publish)?,
    };
    let name = match &args.name {
        Some(name) => name.clone(),
        None => {
            let number = format!("{:012x}", crate::clock::now().0 & 0xffff_ffff_ffff);
            loaded.project.scoped_name(&[&args.service, "run", &number])
        }
    };
    let network = network_mode(&service, args.use_aliases);
    let attached = !args.detach;
    let attach_config = AttachConfig {
        stdin: attached && args.interactive,
        stdout: attached,
        stderr: attached,
        ..AttachConfig::default()
    };
    let spec = apply_overrides(args, service.container, &loaded.project.environment, tty)?;
    Ok(CreateContainerRequest {
        name: Some(name),
        spec: Some(spec.into()),
        network: Some(network.into()),
        ports: ports.into_iter().map(Into::into).collect(),
        auto_remove: args.rm,
        publish_all: false,
        secrets: contents.secrets,
        configs: contents.configs,
        attach_config: Some(attach_config.into()),
    })
}

/// Returns the network configuration for a one-off container: the service's networks without static IP or MAC
/// addresses. The service's name and aliases are included only with `use_aliases`.
fn network_mode(service: &ServiceSpec, use_aliases: bool) -> NetworkMode {
    let NetworkMode::Networks(attachments) = &service.network else { return service.network.clone() };
    let attachment = |attachment: &AttachmentSpec| {
        let aliases = if use_aliases { attachment.aliases.clone() } else { Vec::new() };
        AttachmentSpec { aliases, ipv4_address: None, ipv6_address: None, mac_address: None, ..attachment.clone() }
    };
    NetworkMode::Networks(attachments.iter().map(attachment).collect())
}

/// Applies the command-line overrides to the service's container spec. A variable given without a value is looked up in
/// the project's environment, which includes `.env`.
fn apply_overrides(
    args: &RunArgs,
    mut spec: ContainerSpec,
    own: &BTreeMap<String, String>,
    tty: bool,
) -> Result<ContainerSpec> {
    let own = |key: &str| own.get(key).cloned();
    let mut env = flags::env_files(&args.env_from_file)?;
    env.extend(args.env.iter().cloned());
    let env: BTreeMap<String, String> = flags::environment(&env, own).map_err(|error| Error::Flag {
        flag: "--env",
        value: args.env.join(" "),
        reason: error.to_string(),
    })?;
    let unset = flags::unset_variables(&args.env, own);
    spec.env.retain(|key, _| !unset.contains(key));
    spec.env.extend(env);
    spec.unset_env.extend(unset);
    if !args.command.is_empty() {
        spec.command = Some(args.command.clone());
    }
    if let Some(command) = &args.entrypoint {
        let words = compose_spec::shell_words(command).map_err(|error| error.to_string());
        let invalid = |reason| Error::Flag { flag: "--entrypoint", value: command.clone(), reason };
        spec.entrypoint = Some(words.map_err(invalid)?);
        // As in Docker, overriding the entrypoint discards the service's command.
        spec.command = (!args.command.is_empty()).then(|| args.command.clone());
    }
    let cwd = std::env::current_dir().map_err(|source| Error::File { action: "find", path: ".".into(), source })?;
    for text in &args.volume {
        let mount = mounts::volume(text, &cwd);
        let mount =
            mount.map_err(|error| Error::Flag { flag: "--volume", value: text.clone(), reason: error.to_string() })?;
        spec.mounts.retain(|other| other.target != mount.target);
        spec.mounts.push(mount);
    }
    spec.user = args.user.clone().or(spec.user);
    spec.working_dir = args.workdir.clone().or(spec.working_dir);
    spec.labels.extend(flags::labels(&args.label));
    spec.labels.insert(containers::ONE_OFF_LABEL.into(), "True".into());
    spec.cap_add.extend(args.cap_add.iter().cloned());
    spec.cap_drop.extend(args.cap_drop.iter().cloned());
    (spec.tty, spec.open_stdin) = (tty, args.interactive);
    spec.restart = RestartPolicy::default();
    Ok(spec)
}
