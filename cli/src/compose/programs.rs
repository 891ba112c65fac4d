//! Runs the external programs that provide services (`provider:`) and run models (`models:`).
//!
//! This follows Docker Compose's protocol: the program is run as `PROGRAM compose --project-name=NAME up|down|stop
//! [--OPTION=VALUE]… SERVICE` and writes one JSON message per line.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::process::Stdio;

use compose_spec::{Project, Provider, Variables};
use serde_json::Value;
use tokio::io::{AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::process::{ChildStdin, Command};

use super::dry_run::{self, Step};
use super::lifecycle;
use super::project::{Loaded, ProjectArgs};
use crate::client::Client;
use crate::docker_config;
use crate::error::{Error, Result};
use crate::output::table::printable;

/// The maximum size of a message from a provider, in bytes.
const MESSAGE_MAX: u64 = 1 << 20;

/// The system-wide directories for Docker CLI plugins.
const PLUGINS: [&str; 4] = [
    "/usr/local/lib/docker/cli-plugins",
    "/usr/local/libexec/docker/cli-plugins",
    "/usr/lib/docker/cli-plugins",
    "/usr/libexec/docker/cli-plugins",
];

/// The action that a provider is asked to perform.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Verb {
    /// Creates and starts the service.
    Up,
    /// Removes the service.
    Down,
    /// Stops the service.
    Stop,
}

impl Verb {
    fn word(self) -> &'static str {
        match self {
            Self::Up => "up",
            Self::Down => "down",
            Self::Stop => "stop",
        }
    }
}

/// The environment variables that a provider has set.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Provided {
    /// Variables that dependents receive with the service name as a prefix (`setenv`).
    prefixed: BTreeMap<String, String>,
    /// Variables that dependents receive unchanged (`rawsetenv`).
    raw: BTreeMap<String, String>,
}

/// Finds the executable for a provider type: `orca-KIND` in `PATH`, then the Docker plugin `docker-KIND`, then `KIND`
/// in `PATH`.
pub fn find(kind: &str) -> Option<PathBuf> {
    let is_name = kind.bytes().all(|b| b.is_ascii_alphanumeric() || b"._-".contains(&b)) && kind != "compose";
    if kind.is_empty() || kind.starts_with('.') || !is_name {
        return None;
    }
    let path = std::env::var_os("PATH").unwrap_or_default();
    let in_path = |name: String| std::env::split_paths(&path).map(move |dir| dir.join(&name)).collect::<Vec<_>>();
    let plugins =
        docker_config::directory().map(|dir| dir.join("cli-plugins")).into_iter().chain(PLUGINS.map(PathBuf::from));
    let plugins = plugins.map(|dir| dir.join(format!("docker-{kind}")));
    let candidates = in_path(format!("orca-{kind}"))
        .into_iter()
        .chain(plugins)
        .chain(in_path(format!("docker-{kind}")))
        .chain(in_path(kind.to_owned()));
    candidates.into_iter().find(|path| is_program(path))
}

/// Returns a command that runs `program` with the project's environment. The process is killed when its handle is
/// dropped.
pub fn command(program: &Path, project: &Project) -> Command {
    let mut command = Command::new(program);
    command.envs(&project.environment).kill_on_drop(true);
    command
}

fn is_program(path: &Path) -> bool {
    rustix::fs::access(path, rustix::fs::Access::EXEC_OK).is_ok() && path.is_file()
}

/// Runs a provider action and returns the variables that the provider set.
pub async fn run(project: &Project, provider: &Provider, verb: Verb) -> Result<Provided> {
    let failed = |reason: String| Error::NotConverged(format!("service {}: {reason}", provider.service));
    let kind = &provider.kind;
    let program = find(kind).ok_or_else(|| {
        failed(format!("provider {kind:?} not found: there is no orca-{kind}, docker-{kind} or {kind} in PATH"))
    })?;
    let metadata = metadata(&program, project).await;
    if verb == Verb::Stop && metadata.get("stop").is_none() {
        return Ok(Provided::default());
    }
    let options = options(provider, &metadata, verb).map_err(failed)?;
    let mut command = self::command(&program, project);
    command.arg("compose").arg(format!("--project-name={}", project.name)).arg(verb.word());
    command.args(options).arg(&provider.service).stdin(Stdio::piped()).stdout(Stdio::piped());
    let spawned = command.spawn();
    let mut child = spawned.map_err(|source| Error::File { action: "run", path: program.clone(), source })?;
    let (Some(stdin), Some(stdout)) = (child.stdin.take(), child.stdout.take()) else {
        return Err(failed("cannot open the provider's standard input and output".into()));
    };
    let provided = converse(project, provider, stdin, BufReader::new(stdout)).await.map_err(failed)?;
    let status = child.wait().await.map_err(|source| Error::File { action: "wait for", path: program, source })?;
    if status.success() { Ok(provided) } else { Err(failed(format!("provider {kind:?} failed with {status}"))) }
}

/// Handles the provider's messages until it closes its output. Responses are written by a separate task to avoid a
/// deadlock.
async fn converse(
    project: &Project,
    provider: &Provider,
    stdin: ChildStdin,
    mut stdout: impl tokio::io::AsyncBufRead + Unpin,
) -> Result<Provided, String> {
    let (answers, mut pending) = tokio::sync::mpsc::unbounded_channel::<String>();
    let mut stdin = stdin;
    let answering = tokio::spawn(async move {
        while let Some(answer) = pending.recv().await {
            // The provider has closed its input, so stop sending responses.
            if stdin.write_all(answer.as_bytes()).await.is_err() {
                return;
            }
        }
    });
    let mut provided = Provided::default();
    let result = loop {
        let mut line = String::new();
        match (&mut stdout).take(MESSAGE_MAX).read_line(&mut line).await {
            Ok(0) => break Ok(provided),
            Ok(_) if line.trim().is_empty() => continue,
            Ok(_) => {}
            Err(error) => break Err(format!("cannot read from the provider: {error}")),
        }
        match message(&line).and_then(|message| take(message, provider, &mut provided)) {
            Ok(false) => {}
            Ok(true) => {
                let config = project.config_json()["services"][&provider.service].to_string();
                let _ = answers.send(config + "\n");
            }
            Err(reason) => break Err(reason),
        }
    };
    drop(answers);
    if result.is_err() {
        answering.abort();
    }
    let _ = answering.await;
    result
}

/// Parses a message into its type and text.
fn message(line: &str) -> Result<(String, String), String> {
    let invalid = || format!("invalid message from the provider: {}", printable(line.trim()));
    let value: Value = serde_json::from_str(line).map_err(|_| invalid())?;
    let kind = value["type"].as_str().ok_or_else(invalid)?.to_owned();
    Ok((kind, value["message"].as_str().unwrap_or_default().to_owned()))
}

/// Handles one message. Returns whether it requests the service's configuration.
fn take((kind, text): (String, String), provider: &Provider, provided: &mut Provided) -> Result<bool, String> {
    let pair = || {
        let pair = text.split_once('=').map(|(key, value)| (key.to_owned(), value.to_owned()));
        pair.filter(|(key, _)| !key.is_empty())
            .ok_or_else(|| format!("invalid variable {text:?} from the provider: expected KEY=VALUE"))
    };
    match kind.as_str() {
        "error" => return Err(printable(&text)),
        "info" => eprintln!(" {}  {}", provider.service, printable(text.lines().next().unwrap_or_default())),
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

/// Formats the options that the provider's metadata lists as `--OPTION=VALUE`. Without metadata, all options are
/// passed.
fn options(provider: &Provider, metadata: &Value, verb: Verb) -> Result<Vec<String>, String> {
    let silent = ["description", "up", "down"].iter().all(|key| metadata.get(key).is_none());
    let known = metadata[verb.word()]["parameters"].as_array().cloned().unwrap_or_default();
    let named = |parameter: &Value, name: &str| parameter["name"].as_str() == Some(name);
    let required = known.iter().filter(|parameter| parameter["required"].as_bool() == Some(true));
    for name in required.filter_map(|parameter| parameter["name"].as_str()) {
        if !provider.options.iter().any(|(key, _)| key == name) {
            return Err(format!("provider {:?} requires the option {name:?}", provider.kind));
        }
    }
    let given =
        provider.options.iter().filter(|(key, _)| silent || known.iter().any(|parameter| named(parameter, key)));
    Ok(given.flat_map(|(key, values)| values.iter().map(move |value| format!("--{key}={value}"))).collect())
}

/// Splits the given services, or all services if none are given, into provider services and container services.
pub fn split(project: &ProjectArgs, services: &[String]) -> Result<Split> {
    let others = || services.to_vec();
    // Without a Compose file, no providers are known.
    let Ok(loaded) = project.load_all_profiles() else {
        return Ok(Split { found: None, others: others(), only: false });
    };
    let named = |provider: &Provider| services.is_empty() || services.contains(&provider.service);
    let providers: Vec<Provider> = loaded.providers()?.into_iter().filter(named).collect();
    // Stopping a provider service runs the program that the file names, so remote files need confirmation.
    if !providers.is_empty() {
        loaded.confirm()?;
    }
    let mut others = others();
    others.retain(|service| !providers.iter().any(|provider| provider.service == *service));
    let only = !services.is_empty() && others.is_empty();
    Ok(Split { found: Some((loaded, providers)), others, only })
}

/// A selection of services, split into provider services and container services.
#[derive(Debug)]
pub struct Split {
    found: Option<(Loaded, Vec<Provider>)>,
    /// The selected services that have containers. Empty means all, unless only providers were named.
    pub others: Vec<String>,
    /// Whether only provider services were named.
    pub only: bool,
}

impl Split {
    /// Stops or removes the providers that depend on containers, while those containers still run. Each provider's
    /// dependents are stopped first.
    pub async fn end_early(&mut self, client: &mut Client, verb: Verb) -> Result<()> {
        let Some((loaded, providers)) = &mut self.found else { return Ok(()) };
        let (early, late) = std::mem::take(providers).into_iter().partition(|provider| !provider.needs.is_empty());
        *providers = late;
        for provider in Vec::<Provider>::into_iter(early).rev() {
            let dependents = compose_spec::all_dependents(&loaded.project, &provider.service);
            lifecycle::stop_in_order(client, &loaded.project.name, &dependents, None).await?;
            run(&loaded.project, &provider, verb).await?;
        }
        Ok(())
    }

    /// Stops or removes the remaining providers, dependents first. With `dry_run`, only prints the steps.
    pub async fn end(&self, verb: Verb, dry_run: bool) -> Result<()> {
        let Some((loaded, providers)) = &self.found else { return Ok(()) };
        for provider in providers.iter().rev() {
            if dry_run {
                let word = if verb == Verb::Down { "Removed" } else { "Stopped" };
                dry_run::tell([Step::new("Service", provider.service.clone(), word)]);
            } else {
                run(&loaded.project, provider, verb).await?;
            }
        }
        Ok(())
    }
}

/// Adds a provider's variables to the environment of the services that depend on it.
pub fn hand_out(project: &Project, provider: &Provider, provided: &Provided, variables: &mut Variables) {
    let prefix = provider.service.to_uppercase();
    for dependent in compose_spec::dependents(project, &provider.service) {
        let own = variables.entry(dependent.to_owned()).or_default();
        own.extend(provided.prefixed.iter().map(|(key, value)| (format!("{prefix}_{key}"), value.clone())));
        own.extend(provided.raw.clone());
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn provider() -> Provider {
        let options = vec![("type".into(), vec!["small".into()]), ("tag".into(), vec!["a".into(), "b".into()])];
        Provider { service: "db".into(), kind: "cloud".into(), options, needs: Vec::new() }
    }

    #[test]
    fn messages_are_taken_or_refused() {
        let mut provided = Provided::default();
        let mut say = |line: &str| message(line).and_then(|message| take(message, &provider(), &mut provided));
        assert_eq!(say(r#"{"type":"setenv","message":"URL=https://x?a=b"}"#), Ok(false));
        assert_eq!(say(r#"{"type":"rawsetenv","message":"PLAIN=1"}"#), Ok(false));
        assert_eq!(say(r#"{"type":"get-service-config"}"#), Ok(true));
        assert_eq!(say(r#"{"type":"error","message":"no quota"}"#), Err("no quota".into()));
        for bad in [
            "hello",
            "{}",
            r#"{"type":"setenv","message":"x"}"#,
            r#"{"type":"other"}"#,
            r#"{"type":"setenv","message":"=x"}"#,
        ] {
            assert!(say(bad).is_err(), "{bad}");
        }
        assert_eq!(provided.prefixed["URL"], "https://x?a=b");
        assert_eq!(provided.raw["PLAIN"], "1");
    }

    #[test]
    fn options_are_those_that_the_program_knows() {
        let all = ["--type=small", "--tag=a", "--tag=b"];
        assert_eq!(options(&provider(), &serde_json::json!({}), Verb::Up).unwrap(), all);
        let metadata = serde_json::json!({"up": {"parameters": [{"name": "type", "required": true}]}, "down": {}});
        assert_eq!(options(&provider(), &metadata, Verb::Up).unwrap(), ["--type=small"]);
        assert!(options(&provider(), &metadata, Verb::Down).unwrap().is_empty());
        let metadata = serde_json::json!({"up": {"parameters": [{"name": "region", "required": true}]}});
        assert!(options(&provider(), &metadata, Verb::Up).unwrap_err().contains("region"));
    }

    #[test]
    fn kinds_are_names() {
        for bad in ["", "compose", "../x", "/bin/sh", ".hidden", "a b"] {
            assert_eq!(find(bad), None, "{bad}");
        }
        assert!(find("true").is_some());
    }
}
