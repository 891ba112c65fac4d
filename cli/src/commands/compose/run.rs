//! `orca compose run`: runs a command in a one-off container of a service.

use std::collections::BTreeMap;
use std::path::PathBuf;

use api::node::{AttachStart, CreateContainerRequest};
use clap::Args;
use compose::create::{self, CreateOptions};
use compose::one_off::{self, OneOff};
use compose::project::LoadedProject;
use compose::pull::ImageOptions;
use compose::{DryRunStep, Session};
use model::{AttachConfig, ContainerSpec};

use super::project::ProjectArgs;
use super::pull;
use crate::client::{Client, DaemonTarget};
use crate::commands::container::attach;
use crate::commands::container::run::remove_after_failure;
use crate::error::{Error, Result};
use crate::opts::{flags, invalid, mounts};
use crate::output::{dry_run, format, options, progress, reporter, terminal};
use crate::{compat, stdio};

/// Arguments of `orca compose run`.
#[derive(Debug, Args)]
pub struct RunArgs {
    /// Print the container's ID and return without waiting
    #[arg(short, long)]
    detach: bool,
    /// Remove the container after it exits
    #[arg(long)]
    rm: bool,
    /// Name of the container
    #[arg(long)]
    name: Option<String>,
    /// Override the entrypoint (split into words as in a shell); an empty value clears it
    #[arg(long, value_name = "COMMAND")]
    entrypoint: Option<String>,
    /// Set environment variables
    #[arg(short, long, value_name = "KEY[=VALUE]", value_parser = flags::any_text())]
    env: Vec<String>,
    /// File of environment variables to set
    #[arg(long, value_name = "FILE")]
    env_from_file: Vec<PathBuf>,
    /// Run as the specified user and group
    #[arg(short, long, value_name = "USER[:GROUP]")]
    user: Option<String>,
    /// Directory in which the command starts
    #[arg(short, long, value_name = "DIR")]
    workdir: Option<String>,
    /// Set a label on the container
    #[arg(short, long, alias = "labels", value_name = "KEY[=VALUE]", value_parser = flags::any_label())]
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
    /// Build images before starting the container, even if they exist
    #[arg(long)]
    build: bool,
    /// Hide build output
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
    /// Run without a terminal
    #[arg(short = 'T', long = "no-tty", alias = "no-TTY", num_args = 0..=1, require_equals = true, default_missing_value = "true", value_parser = compat::go_bool)]
    no_tty: Option<bool>,
    /// Give the command a terminal (enabled by default when run from a terminal)
    #[arg(short, long, conflicts_with = "no_tty")]
    tty: bool,
    /// Keep standard input open (enabled by default)
    #[arg(short, long, default_value_t = true, action = clap::ArgAction::Set, num_args = 0..=1, require_equals = true, default_missing_value = "true")]
    interactive: bool,
    /// When to pull images: always, missing, never, or policy (use each service's pull_policy)
    #[arg(long, value_enum, default_value_t, value_name = "POLICY", hide_possible_values = true)]
    pull: pull::PullFlag,
    /// Hide the progress of pulls
    #[arg(long)]
    quiet_pull: bool,
    /// Remove the containers of services that the Compose file no longer has
    #[arg(long)]
    remove_orphans: bool,
    /// Suppress pull and build progress
    #[arg(short, long)]
    quiet: bool,
    /// Service name
    service: String,
    /// Command and its arguments
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_parser = flags::any_text())]
    command: Vec<String>,
}

/// Runs a command in a one-off container.
pub async fn run(host: &DaemonTarget, project: &ProjectArgs, args: RunArgs) -> Result<()> {
    if args.quiet {
        options::silence_progress();
    }

    let requested = std::slice::from_ref(&args.service);
    let loaded = project.load(requested)?;
    let options = CreateOptions {
        services: requested,
        no_deps: args.no_deps,
        images: ImageOptions {
            policy: args.pull.policy(),
            rebuilds: args.build,
            rebuilds_watched: false,
            no_build: false,
            quiet_pull: args.quiet_pull || args.quiet,
            quiet_build: args.quiet_build || args.quiet,
        },
        remove_orphans: args.remove_orphans,
        one_off: Some(&args.service),
        ..CreateOptions::default()
    };
    let mut stack =
        compose::up::stack(&loaded, &options, host.dry_run, async || Client::connect_or_start(host).await).await?;

    let one_off = OneOff::select(&mut stack, &args.service)?;
    let on_terminal = terminal::stdin_is_terminal() && terminal::stdout_is_terminal();
    let tty = !args.detach && args.no_tty.map_or(args.tty || on_terminal, |no_tty| !no_tty);
    if tty && args.interactive {
        terminal::require_tty()?;
    }

    let depends_on = one_off.service.depends_on.clone();
    let mut client = Client::connect_or_start(host).await?;
    let session = reporter::session(&client);
    let request = create_request(&session, &args, &loaded, one_off, tty).await?;
    let name = request.name.clone().unwrap_or_default();
    if host.dry_run {
        create::dry_run(&session, &loaded, stack, &options).await?;
        dry_run::print(["Created", "Started"].map(|action| DryRunStep::new("Container", name.clone(), action)));
        return Ok(());
    }

    let mut deployment = create::create(&mut client, &loaded, stack, &options).await?;
    deployment.await_dependencies(&args.service, depends_on);
    deployment.create_and_start(&session, false).await?;
    progress::working("Container", &name, "Creating");
    let created = one_off::create(&session, &request).await?;
    progress::done("Container", &name, "Created");

    if args.detach {
        if let Err(status) = client::containers::start(&client, created.id.clone()).await {
            remove_after_failure(&mut client, args.rm, &created.id).await;
            return Err(status.into());
        }
        return format::write(&format!("{}\n", created.id));
    }

    let stdin = args.interactive;
    let detach = Some(stdio::detach_keys(None)?);
    let options = stdio::AttachOptions { stdin, tty, detach, ..stdio::AttachOptions::default() };
    let size = if tty { terminal::size() } else { None };
    let start =
        AttachStart { container: created.id.clone(), stdin, start_container: true, size, ..AttachStart::default() };

    match attach::attach_streams(&mut client, start, options).await {
        Ok(code) => attach::exit_result(code),
        Err(error) => {
            remove_after_failure(&mut client, args.rm, &created.id).await;
            Err(error)
        }
    }
}

async fn create_request(
    session: &Session,
    args: &RunArgs,
    loaded: &LoadedProject,
    mut one_off: OneOff,
    tty: bool,
) -> Result<CreateContainerRequest> {
    if !args.service_ports {
        one_off.service.ports = flags::all_ports(&args.publish)?;
    }
    one_off.service.container = apply_overrides(args, one_off.service.container, &loaded.project.environment, tty)?;
    let name = non_empty(args.name.as_deref());
    let request = one_off.into_request(session, &loaded.project, name, args.use_aliases).await?;

    let attached = !args.detach;
    let attach_config = AttachConfig {
        stdin: attached && args.interactive,
        stdout: attached,
        stderr: attached,
        ..AttachConfig::default()
    };
    Ok(CreateContainerRequest { auto_remove: args.rm, attach_config: Some(attach_config.into()), ..request })
}

/// Returns the value of a flag. As in Compose, an empty value is the same as no flag.
fn non_empty(value: Option<&str>) -> Option<String> {
    value.filter(|value| !value.is_empty()).map(str::to_owned)
}

/// Reads the files of `--env-from-file`, which have the syntax of `.env` and may refer to the `given` variables. The
/// first file that sets a variable wins.
fn env_files(paths: &[PathBuf], given: &BTreeMap<String, String>) -> Result<BTreeMap<String, String>> {
    let mut env = BTreeMap::new();
    for path in paths.iter().rev() {
        let bytes = crate::opts::flags::read_file(path)?;
        let lookup = |name: &str| given.get(name).cloned();
        let mut variables = compose_spec::dotenv::Variables::new();
        let content = compose::sops::decrypt_env(path, bytes)?;
        content.parse(&path.display().to_string(), &lookup, &mut variables, &mut Vec::new())?;
        env.extend(variables);
    }
    Ok(env)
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
    // As in Compose, a variable that has no value anywhere keeps the value of the service or the image.
    let given = flags::environment(&args.env, own)?;
    let mut env = env_files(&args.env_from_file, &given)?;
    env.extend(given);
    spec.unset_env.retain(|key| !env.contains_key(key));
    spec.env.extend(env);
    if !args.command.is_empty() {
        spec.command = Some(args.command.clone());
    }

    if let Some(command) = &args.entrypoint {
        let words = compose_spec::shell_words(command);
        spec.entrypoint = Some(words.map_err(|error| invalid("--entrypoint", command)(error.to_string().into()))?);
        // As in Docker, overriding the entrypoint discards the service's command.
        spec.command = (!args.command.is_empty()).then(|| args.command.clone());
    }

    let cwd = sys::path::working_dir().map_err(|source| Error::File { action: "find", path: ".".into(), source })?;
    for text in &args.volume {
        let mount = mounts::volume(text, &cwd).map_err(invalid("--volume", text))?;
        spec.mounts.retain(|other| other.target != mount.target);
        spec.mounts.push(mount);
    }

    // Probes test the service's server, and would stop a command that runs in its place.
    spec.probes.clear();
    spec.user = non_empty(args.user.as_deref()).or(spec.user);
    spec.working_dir = non_empty(args.workdir.as_deref()).or(spec.working_dir);
    spec.labels.extend(flags::labels(&args.label));
    spec.cap_add.extend(args.cap_add.iter().cloned());
    spec.cap_drop.retain(|capability| !args.cap_add.contains(capability));
    spec.cap_drop.extend(args.cap_drop.iter().cloned());
    spec.cap_add.retain(|capability| !args.cap_drop.contains(capability));
    (spec.tty, spec.open_stdin) = (tty, args.interactive);
    Ok(spec)
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct TestCli {
        #[command(flatten)]
        args: RunArgs,
    }

    fn spec(flags: &str) -> ContainerSpec {
        let words = ["run"].into_iter().chain(flags.split_whitespace()).chain(["web"]);
        let args = TestCli::try_parse_from(words).unwrap().args;
        let service =
            ContainerSpec { user: Some("app".into()), working_dir: Some("/app".into()), ..ContainerSpec::default() };
        apply_overrides(&args, service, &BTreeMap::new(), false).unwrap()
    }

    #[test]
    fn empty_flags_keep_the_settings_of_the_service() {
        assert_eq!(spec("--user= --workdir= --env="), spec(""));
    }

    #[test]
    fn last_flag_for_a_variable_or_target_wins() {
        assert_eq!(spec("-e A=x -e A=y"), spec("-e A=y"));
        assert_eq!(spec("-e A=x -e A"), spec(""));
        assert_eq!(spec("-v one:/a -v two:/a"), spec("-v two:/a"));
    }
}
