//! `orca buildx bake`, which runs Docker's buildx against the daemon's Engine API.

use std::fs::Permissions;
use std::io;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;

use clap::Args;
use sys::watchdog::{REMOVE_DIRECTORY, Watchdog};
use tempfile::TempDir;

use crate::client::{Client, DaemonTarget};
use crate::docker_config;
use crate::error::{Error, Result};

/// Arguments of `orca buildx bake`.
#[derive(Debug, Args)]
pub struct BakeArgs {
    /// Flags and targets of `docker buildx bake`
    #[arg(trailing_var_arg = true, allow_hyphen_values = true, value_name = "ARG")]
    words: Vec<String>,
}

/// Runs buildx and passes on its exit code.
pub async fn bake(host: &DaemonTarget, args: BakeArgs) -> Result<()> {
    let program = compose::provider::find("buildx", docker_config::directory()).ok_or_else(|| {
        Error::Precondition(
            "bake needs Docker's buildx plugin: install the package docker-buildx, or save a binary from \
             https://github.com/docker/buildx/releases as ~/.docker/cli-plugins/docker-buildx"
                .into(),
        )
    })?;
    if !args.words.iter().any(|word| word == "--print" || word.starts_with("--list")) {
        Client::connect_or_start(host).await?;
    }

    // The last `--builder` wins. buildx does not know the names from `orca buildx create`.
    let (flags, rest) = args.words.split_at(args.words.iter().take_while(|word| *word != "--").count());
    let mut command = Command::new(&program);
    command.arg("bake").args(flags).arg("--builder=default").args(rest);
    command.envs(docker_config::directory().map(|path| ("DOCKER_CONFIG", path)));

    let status = select_daemon(&mut command, host).and_then(|_certificates| command.status());
    match status.map_err(|source| Error::File { action: "run", path: program, source })?.code() {
        Some(0) => Ok(()),
        code => Err(Error::Exit(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(1))),
    }
}

/// Points `command` at the daemon. For TLS, returns the guards of a private directory with the certificates.
fn select_daemon(command: &mut Command, host: &DaemonTarget) -> io::Result<Option<(TempDir, Watchdog)>> {
    command.env("DOCKER_HOST", &host.address);
    for name in ["DOCKER_CONTEXT", "DOCKER_TLS", "DOCKER_TLS_VERIFY", "DOCKER_CLI_PLUGIN_ORIGINAL_CLI_COMMAND"] {
        command.env_remove(name);
    }
    let Some(identity) = &host.identity else { return Ok(None) };

    let directory = tempfile::Builder::new().permissions(Permissions::from_mode(0o700)).tempdir()?;
    let watchdog = Watchdog::new(REMOVE_DIRECTORY, directory.path())?;
    for (name, text) in [("ca.pem", &identity.ca), ("cert.pem", &identity.cert), ("key.pem", &identity.key)] {
        std::fs::write(directory.path().join(name), text)?;
    }
    command.env("DOCKER_CERT_PATH", directory.path()).env("DOCKER_TLS_VERIFY", "1");
    Ok(Some((directory, watchdog)))
}
