//! Runs the plugins of a network for one sandbox.

use std::fs::{File, TryLockError};
use std::io;
use std::path::PathBuf;
use std::process::{Output, Stdio};
use std::time::Duration;

use serde_json::Value;
use tokio::io::AsyncWriteExt;
use tokio::process::Command;

use super::network::{INTERFACE, Network, Plugin};
use crate::pods::error::{Error, Result};
use crate::pods::spec::{PodName, SandboxSpec};
use crate::record::SandboxId;

/// How long a plugin may run. The kubelet waits for twice as long.
const TIMEOUT: Duration = Duration::from_secs(120);
const LOCK_POLL_INTERVAL: Duration = Duration::from_millis(10);
/// The most characters of a plugin's message that an error repeats.
const MESSAGE_MAX: usize = 1000;

/// The connection of a sandbox to a network.
pub struct Attachment<'a> {
    pub network: &'a Network,
    pub id: SandboxId,
    pub spec: &'a SandboxSpec,
    /// The sandbox's network namespace, or `None` if that is gone.
    pub namespace: Option<PathBuf>,
    /// The file that receives the standard error of plugins.
    pub error_file: PathBuf,
}

impl Attachment<'_> {
    /// Connects the sandbox, and returns the result of the last plugin. After a failure, call [`Self::delete`].
    pub async fn add(&self) -> Result<Value> {
        let mut result = None;
        for plugin in &self.network.plugins {
            let output = self.call(plugin, "ADD", result.as_ref()).await?;
            let parsed = serde_json::from_slice(&output);
            result = Some(parsed.map_err(|error| failure(plugin, "ADD", format!("its result is not JSON: {error}")))?);
        }
        Ok(result.unwrap_or_default())
    }

    /// Disconnects the sandbox. This may be repeated, and may follow an incomplete [`Self::add`].
    pub async fn delete(&self, result: Option<&Value>) -> Result<()> {
        // A plugin that fails must not keep the earlier ones from releasing the address.
        let mut outcome = Ok(());
        for plugin in self.network.plugins.iter().rev() {
            outcome = outcome.and(self.call(plugin, "DEL", result).await.map(drop));
        }
        outcome
    }

    async fn call(&self, plugin: &Plugin, command: &'static str, previous: Option<&Value>) -> Result<Vec<u8>> {
        let program = self.network.program(plugin)?;
        let input = self.network.input(plugin, &self.spec.network_capabilities, previous).to_string();

        let output = tokio::time::timeout(TIMEOUT, self.run(program, command, input)).await;
        let output = output.map_err(|_| failure(plugin, command, format!("it did not finish within {TIMEOUT:?}")))?;
        let output = output.map_err(|error| failure(plugin, command, error.to_string()))?;
        if output.status.success() {
            return Ok(output.stdout);
        }

        let logged = tokio::fs::read(&self.error_file).await.unwrap_or_default();
        let logged = String::from_utf8_lossy(&logged).trim().to_owned();
        let reason = error_message(&output.stdout).or(Some(logged)).filter(|reason| !reason.is_empty());
        Err(failure(plugin, command, reason.unwrap_or_else(|| output.status.to_string())))
    }

    async fn run(&self, program: PathBuf, command: &str, input: String) -> io::Result<Output> {
        let PodName { namespace, name, uid, .. } = &self.spec.pod;
        let id = self.id;
        let args = format!(
            "IgnoreUnknown=1;K8S_POD_NAMESPACE={namespace};K8S_POD_NAME={name};K8S_POD_INFRA_CONTAINER_ID={id};\
             K8S_POD_UID={uid}"
        );

        let mut child = Command::new(program)
            .env("CNI_COMMAND", command)
            .env("CNI_CONTAINERID", id.to_string())
            .env("CNI_NETNS", self.namespace.clone().unwrap_or_default())
            .env("CNI_IFNAME", INTERFACE)
            .env("CNI_ARGS", args)
            .env("CNI_PATH", std::env::join_paths(&self.network.directories).map_err(io::Error::other)?)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(self.locked_error_file().await?)
            .kill_on_drop(true)
            .spawn()?;

        let stdin = child.stdin.take();
        // A plugin that exits without reading reports its own error.
        let write = async move { stdin?.write_all(input.as_bytes()).await.ok() };
        tokio::join!(write, child.wait_with_output()).1
    }

    /// Opens the file for a plugin's standard error, and locks it. The plugin inherits the lock, so one that has
    /// outlived its daemon finishes before the next daemon undoes its work.
    async fn locked_error_file(&self) -> io::Result<File> {
        let file = File::options().create(true).append(true).open(&self.error_file)?;
        loop {
            match file.try_lock() {
                Ok(()) => return file.set_len(0).map(|()| file),
                Err(TryLockError::WouldBlock) => tokio::time::sleep(LOCK_POLL_INTERVAL).await,
                Err(TryLockError::Error(error)) => return Err(error),
            }
        }
    }
}

/// Returns the text of a plugin's error document.
fn error_message(output: &[u8]) -> Option<String> {
    let error: Value = serde_json::from_slice(output).ok()?;
    let message = error["msg"].as_str()?;
    Some(error["details"].as_str().map_or_else(|| message.to_owned(), |details| format!("{message}: {details}")))
}

fn failure(plugin: &Plugin, command: &'static str, reason: String) -> Error {
    Error::Plugin { name: plugin.program.clone(), command, reason: reason.chars().take(MESSAGE_MAX).collect() }
}
