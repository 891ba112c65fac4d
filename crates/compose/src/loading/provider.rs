//! Runs the external programs that provide services (`provider:`) and run models (`models:`).
//!
//! This follows Docker Compose's protocol: the program is run as `PROGRAM compose --project-name=NAME up|down|stop
//! [--OPTION=VALUE]… SERVICE` and writes one JSON message per line.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use compose_spec::{Project, Provider, ServiceVariables};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{ChildStdin, Command};

use crate::containers::graph::ServiceGraph;
use crate::containers::progress::Progress;
use crate::error::{Error, Result};
use crate::frontend::Frontend;
use crate::lifecycle::Lifecycle;
use crate::report::plan::DryRunStep;
use crate::report::reporter::Reporter;

/// The maximum size of a message from a provider, in bytes.
const MESSAGE_MAX: u64 = 1 << 20;

/// The system-wide directories for Docker CLI plugins.
const PLUGIN_DIRS: [&str; 4] = [
    "/usr/local/lib/docker/cli-plugins",
    "/usr/local/libexec/docker/cli-plugins",
    "/usr/lib/docker/cli-plugins",
    "/usr/libexec/docker/cli-plugins",
];

/// The action that a provider is asked to perform.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ProviderAction {
    /// Creates and starts the service.
    Up,
    /// Removes the service.
    Down,
    /// Stops the service.
    Stop,
}

impl ProviderAction {
    fn as_str(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Down => "down",
            Self::Stop => "stop",
        }
    }
}

/// The environment variables that a provider has set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ProviderEnv {
    /// Variables that dependent services receive with the provider service's name as a prefix (`setenv`).
    prefixed: BTreeMap<String, String>,
    /// Variables that dependent services receive without a prefix (`rawsetenv`).
    raw: BTreeMap<String, String>,
}

/// Finds the executable for a provider type: `orca-KIND` in `PATH`, then the Docker plugin `docker-KIND`, then `KIND`
/// in `PATH`.
pub fn find(kind: &str, config_dir: Option<PathBuf>) -> Option<PathBuf> {
    let is_name = kind.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b)) && kind != "compose";
    if kind.is_empty() || kind.starts_with('.') || !is_name {
        return None;
    }

    let plugins = config_dir.map(|dir| dir.join("cli-plugins")).into_iter().chain(PLUGIN_DIRS.map(PathBuf::from));
    let plugins = plugins.map(|dir| dir.join(format!("docker-{kind}")));
    let own = PathBuf::from(format!("orca-{kind}"));
    let others = [format!("docker-{kind}"), kind.to_owned()].map(PathBuf::from);
    std::iter::once(own).chain(plugins).chain(others).find_map(|candidate| which::which(candidate).ok())
}

/// Returns a command that runs `program` with the project's environment. The process is killed when its handle is
/// dropped.
pub fn command(program: &Path, project: &Project) -> Command {
    let mut command = Command::new(program);
    command.envs(&project.environment).kill_on_drop(true);
    command
}

/// Runs a provider action and returns the variables that the provider set.
pub async fn run(
    frontend: &dyn Frontend,
    project: &Project,
    provider: &Provider,
    action: ProviderAction,
) -> Result<ProviderEnv> {
    let failed = |reason: String| Error::Process(format!("service {}: {reason}", provider.service));
    let kind = &provider.kind;
    let program = find(kind, frontend.config_dir()).ok_or_else(|| {
        failed(format!("provider {kind:?} not found: there is no orca-{kind}, docker-{kind} or {kind} in PATH"))
    })?;
    let metadata = metadata(&program, project).await;
    if action == ProviderAction::Stop && metadata.get("stop").is_none() {
        return Ok(ProviderEnv::default());
    }

    let options = options(provider, &metadata, action).map_err(failed)?;
    let mut command = self::command(&program, project);
    command.arg("compose").arg(format!("--project-name={}", project.name)).arg(action.as_str());
    command.args(options).arg(&provider.service).stdin(Stdio::piped()).stdout(Stdio::piped());
    let spawned = command.spawn();
    let mut child = spawned.map_err(|source| Error::File { action: "run", path: program.clone(), source })?;
    let (Some(stdin), Some(stdout)) = (child.stdin.take(), child.stdout.take()) else {
        return Err(failed("cannot open the provider's standard input and output".into()));
    };
    let provided = handle_messages(frontend, project, provider, stdin, BufReader::new(stdout)).await.map_err(failed)?;
    let status = child.wait().await.map_err(|source| Error::File { action: "wait for", path: program, source })?;
    if status.success() { Ok(provided) } else { Err(failed(format!("provider {kind:?} failed with {status}"))) }
}

/// Handles the provider's messages until it closes its output. Responses are written by a separate task to avoid a
/// deadlock.
async fn handle_messages(
    reporter: &dyn Reporter,
    project: &Project,
    provider: &Provider,
    stdin: ChildStdin,
    mut stdout: impl tokio::io::AsyncBufRead + Unpin,
) -> Result<ProviderEnv, String> {
    let (responses, mut pending) = tokio::sync::mpsc::unbounded_channel::<String>();
    let mut stdin = stdin;
    let writer = tokio::spawn(async move {
        while let Some(response) = pending.recv().await {
            // The provider has closed its input, so stop sending responses.
            if stdin.write_all(response.as_bytes()).await.is_err() {
                return;
            }
        }
    });

    let mut provided = ProviderEnv::default();
    let result = loop {
        let mut line = String::new();
        match (&mut stdout).take(MESSAGE_MAX).read_line(&mut line).await {
            Ok(0) => break Ok(provided),
            Ok(_) if line.trim().is_empty() => continue,
            Ok(_) => {}
            Err(error) => break Err(format!("cannot read from the provider: {error}")),
        }

        match parse_message(reporter, &line)
            .and_then(|message| handle_message(reporter, message, provider, &mut provided))
        {
            Ok(false) => {}
            Ok(true) => {
                let config = project.config_json()["services"][&provider.service].to_string();
                let _ = responses.send(config + "\n");
            }
            Err(reason) => break Err(reason),
        }
    };

    drop(responses);
    if result.is_err() {
        writer.abort();
    }

    let _ = writer.await;
    result
}

/// Parses a message into its type and text.
fn parse_message(reporter: &dyn Reporter, line: &str) -> Result<(String, String), String> {
    let invalid = || format!("invalid message from the provider: {}", reporter.sanitize(line.trim()));
    let value: Value = serde_json::from_str(line).map_err(|_| invalid())?;
    let kind = value["type"].as_str().ok_or_else(invalid)?.to_owned();
    Ok((kind, value["message"].as_str().unwrap_or_default().to_owned()))
}

/// Handles one message from a provider. Returns `true` if the provider requested the service's configuration.
fn handle_message(
    reporter: &dyn Reporter,
    (kind, text): (String, String),
    provider: &Provider,
    provided: &mut ProviderEnv,
) -> Result<bool, String> {
    let pair = || {
        let pair = text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned()));
        pair.filter(|(key, _)| !key.is_empty())
            .ok_or_else(|| format!("invalid variable {text:?} from the provider: expected KEY=VALUE"))
    };

    match kind.as_str() {
        "error" => return Err(reporter.sanitize(&text)),
        "info" => {
            let line = reporter.sanitize(text.lines().next().unwrap_or_default());
            reporter.message(&format!(" {}  {line}", provider.service));
        }
        "debug" => tracing::debug!(service = provider.service, "{text}"),
        "setenv" => drop(pair().map(|(key, value)| provided.prefixed.insert(key, value))?),
        "rawsetenv" => drop(pair().map(|(key, value)| provided.raw.insert(key, value))?),
        "get-service-config" => return Ok(true),
        other => return Err(format!("unknown message type {other:?} from the provider")),
    }
    Ok(false)
}

/// Returns the output of the provider's `compose metadata` command, or an empty object if it has none.
async fn metadata(program: &Path, project: &Project) -> Value {
    let mut command = command(program, project);
    command.args(["compose", "metadata"]).stdin(Stdio::null()).stderr(Stdio::null());
    let output = command.output().await;
    let text = output.ok().filter(|output| output.status.success()).map(|output| output.stdout).unwrap_or_default();
    serde_json::from_slice(&text).ok().filter(Value::is_object).unwrap_or_else(|| Value::Object(Default::default()))
}

/// Returns the provider's options as `--OPTION=VALUE` arguments. Only the options that `metadata` declares for `action`
/// are included, or all options if the provider has no metadata.
fn options(provider: &Provider, metadata: &Value, action: ProviderAction) -> Result<Vec<String>, String> {
    let no_metadata = ["description", "up", "down"].iter().all(|key| metadata.get(key).is_none());
    let known = metadata[action.as_str()]["parameters"].as_array().cloned().unwrap_or_default();
    let named = |parameter: &Value, name: &str| parameter["name"].as_str() == Some(name);
    let required = known.iter().filter(|parameter| parameter["required"].as_bool() == Some(true));
    for name in required.filter_map(|parameter| parameter["name"].as_str()) {
        if !provider.options.iter().any(|(key, _)| key == name) {
            return Err(format!("provider {:?} requires the option {name:?}", provider.kind));
        }
    }

    let given =
        provider.options.iter().filter(|(key, _)| no_metadata || known.iter().any(|parameter| named(parameter, key)));
    Ok(given.flat_map(|(key, values)| values.iter().map(move |value| format!("--{key}={value}"))).collect())
}

/// The provider services that `stop` or `down` shuts down.
#[derive(Debug, Default)]
pub struct SelectedProviders<'a> {
    pub(crate) providers: Option<(&'a dyn Frontend, &'a Project, Vec<Provider>)>,
}

impl SelectedProviders<'_> {
    /// Stops or removes the provider services that depend on containers. Call this while those containers still run.
    /// Services that depend on a provider are stopped before that provider.
    pub async fn shut_down_dependent_providers(
        &mut self,
        lifecycle: Lifecycle<'_>,
        graph: &ServiceGraph,
        action: ProviderAction,
    ) -> Result<()> {
        let Some((frontend, project, providers)) = &mut self.providers else { return Ok(()) };
        let (early, late) = std::mem::take(providers).into_iter().partition(|provider| !provider.depends_on.is_empty());
        *providers = late;
        for provider in Vec::<Provider>::into_iter(early).rev() {
            let dependents = compose_spec::all_dependents(project, &provider.service);
            if !dependents.is_empty() {
                lifecycle.stop(graph, &dependents, &mut Progress::new(lifecycle.session)).await?;
            }
            run(*frontend, project, &provider, action).await?;
        }
        Ok(())
    }

    /// Stops or removes the remaining providers, dependents first. With `dry_run`, only reports the steps.
    pub async fn shut_down_providers(&self, action: ProviderAction, dry_run: bool) -> Result<()> {
        let Some((frontend, project, providers)) = &self.providers else { return Ok(()) };
        for provider in providers.iter().rev() {
            if dry_run {
                let status = if action == ProviderAction::Down { "Removed" } else { "Stopped" };
                frontend.dry_run_step(&DryRunStep::new("Service", provider.service.clone(), status));
            } else {
                run(*frontend, project, provider, action).await?;
            }
        }
        Ok(())
    }
}

/// Adds a provider's variables to the environment of the services that depend on it.
pub fn inject_env(
    reporter: &dyn Reporter,
    project: &Project,
    provider: &Provider,
    provided: &ProviderEnv,
    variables: &mut ServiceVariables,
) {
    let prefix = provider.service.to_uppercase();
    for dependent in compose_spec::dependents(project, &provider.service) {
        let env = variables.entry(dependent.to_owned()).or_default();
        env.extend(provided.prefixed.iter().map(|(key, value)| (format!("{prefix}_{key}"), value.clone())));
        let declared = project.service(dependent).and_then(|service| service.node.get("environment"));
        for (key, value) in &provided.raw {
            if declared.and_then(|declared| declared.get(key)).is_some_and(|own| own.as_str() != Some(value.as_str())) {
                let name = &provider.service;
                reporter
                    .warn(&format!("provider {name} overrides environment variable {key:?} of service {dependent}"));
            }
        }
        env.extend(provided.raw.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::report::reporter::Silent;

    fn provider() -> Provider {
        let options = vec![("type".into(), vec!["small".into()]), ("tag".into(), vec!["a".into(), "b".into()])];
        Provider { service: "db".into(), kind: "cloud".into(), options, depends_on: Vec::new() }
    }

    #[test]
    fn valid_messages_are_handled_and_invalid_ones_rejected() {
        let mut provided = ProviderEnv::default();
        let mut handle = |line: &str| {
            parse_message(&Silent, line)
                .and_then(|message| handle_message(&Silent, message, &provider(), &mut provided))
        };
        assert_eq!(handle(r#"{"type":"setenv","message":"URL=https://x?a=b"}"#), Ok(false));
        assert_eq!(handle(r#"{"type":"rawsetenv","message":"PLAIN=1"}"#), Ok(false));
        assert_eq!(handle(r#"{"type":"get-service-config"}"#), Ok(true));
        assert_eq!(handle(r#"{"type":"error","message":"no quota"}"#), Err("no quota".into()));

        for bad in [
            "hello",
            "{}",
            r#"{"type":"setenv","message":"x"}"#,
            r#"{"type":"other"}"#,
            r#"{"type":"setenv","message":"=x"}"#,
        ] {
            assert!(handle(bad).is_err(), "{bad}");
        }

        assert_eq!(provided.prefixed["URL"], "https://x?a=b");
        assert_eq!(provided.raw["PLAIN"], "1");
    }

    #[test]
    fn options_are_filtered_by_provider_metadata() {
        let all = ["--type=small", "--tag=a", "--tag=b"];
        assert_eq!(options(&provider(), &serde_json::json!({}), ProviderAction::Up).unwrap(), all);
        let metadata = serde_json::json!({"up": {"parameters": [{"name": "type", "required": true}]}, "down": {}});
        assert_eq!(options(&provider(), &metadata, ProviderAction::Up).unwrap(), ["--type=small"]);
        assert!(options(&provider(), &metadata, ProviderAction::Down).unwrap().is_empty());
        let metadata = serde_json::json!({"up": {"parameters": [{"name": "region", "required": true}]}});
        assert!(options(&provider(), &metadata, ProviderAction::Up).unwrap_err().contains("region"));
    }

    #[test]
    fn find_rejects_invalid_provider_types() {
        for bad in ["", "compose", "../x", "/bin/sh", ".hidden", "a b"] {
            assert_eq!(find(bad, None), None, "{bad}");
        }
        assert!(find("true", None).is_some());
    }
}
