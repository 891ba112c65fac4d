//! `orca user create`.

use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::time::Duration;

use api::client::{Endpoint, TLS_PORT};
use api::control::CreateUserRequest;
use api::daemon::GetDaemonRequest;
use api::identity::NodeKey;

use crate::client::{Client, DaemonTarget};
use crate::context::archive;
use crate::context::store::{Context, Tls};
use crate::error::{Error, Result};
use crate::output::format;

/// Arguments of `orca user create`.
#[derive(Debug, clap::Args)]
pub struct CreateArgs {
    /// Name of the user, as shown in the audit log
    #[arg(value_parser = parse_name)]
    name: String,
    /// Role of the user
    #[arg(long, value_parser = ["viewer", "deployer", "admin"])]
    role: String,
    /// Stack that a deployer may change (repeatable)
    #[arg(long = "stack", value_name = "NAME")]
    stacks: Vec<String>,
    /// Validity period of the certificate, such as 8h or 30d
    #[arg(long, value_name = "DURATION", default_value = "90d", value_parser = model::duration::parse_with_days)]
    ttl: Duration,
    /// Address at which the user reaches a manager (default: the daemon's tcp:// address)
    #[arg(long, value_name = "HOST[:PORT]")]
    address: Option<String>,
    /// Directory to create for the bundle (default: ./NAME)
    #[arg(short, long, value_name = "DIR")]
    output: Option<PathBuf>,
}

fn parse_name(name: &str) -> std::result::Result<String, model::NameError> {
    model::check_object_name("user", name).map(|()| name.to_owned())
}

/// Creates a user, writes its bundle and prints the bundle's path. The private key never leaves this machine.
pub async fn create(host: &DaemonTarget, args: CreateArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let name = args.name.clone();
    let dir = args.output.clone().unwrap_or_else(|| args.name.clone().into());

    // Create the directory first, so that an unusable path does not leave a user without a key.
    let created = std::fs::DirBuilder::new().mode(0o700).create(&dir);
    created.map_err(|source| Error::File { action: "create the bundle directory", path: dir.clone(), source })?;
    let context = issue(&mut client, host, args).await.inspect_err(|_| drop(std::fs::remove_dir(&dir)))?;
    if let Err(source) = archive::write_bundle(&context, &dir) {
        // Report the original error even if the cleanup fails.
        let _ = std::fs::remove_dir_all(&dir);
        let _ = client::users::revoke(&mut client, name, false).await;
        return Err(Error::File { action: "write the bundle to", path: dir, source });
    }

    let dir = dir.display();
    let address = context.host;
    eprintln!("Created user {name}. The bundle contains a private key. Use it with one of:");
    eprintln!("  orca context import {name} {dir}");
    eprintln!("  export DOCKER_HOST={address} DOCKER_TLS_VERIFY=1 DOCKER_CERT_PATH={dir}");
    format::write(&format!("{dir}\n"))
}

/// Generates a key, and has the managers issue a certificate for it.
async fn issue(client: &mut Client, host: &DaemonTarget, args: CreateArgs) -> Result<Context> {
    let CreateArgs { name, role, stacks, ttl, address, output: _ } = args;
    let daemon = client.daemon.get_daemon(GetDaemonRequest {}).await?.into_inner();
    let address = address.unwrap_or_else(|| default_address(host, daemon.tcp_address));
    let url = if address.contains("://") { address.clone() } else { format!("tcp://{address}") };
    let Endpoint::Tcp { host: server_name, port } = Endpoint::parse(&url)? else {
        return Err(Error::Flag { flag: "--address", value: address, reason: "expected HOST[:PORT]".into() });
    };

    // Always include the port, because Docker's default for a context is 2375.
    let context = Context::new(&name, &format!("tcp://{}:{port}", crate::output::human::bracketed(&server_name)));
    let description = format!("{name} ({role})");
    let key = NodeKey::generate()?;
    let ttl = u64::try_from(ttl.as_nanos()).unwrap_or(u64::MAX);
    let request = CreateUserRequest { name, role, stacks, ttl, public_key: key.public, server_name };
    let reply = client::users::create(client, request).await?;
    let cert = reply.user.ok_or(api::Error::Missing("user"))?.certificate;
    Ok(Context { description, tls: Some(Tls { ca: reply.ca + &daemon.tcp_ca, cert, key: key.pem }), ..context })
}

fn default_address(host: &DaemonTarget, listener: String) -> String {
    if host.address.starts_with("tcp://") {
        return host.address.clone();
    }
    if listener.is_empty() {
        eprintln!("WARNING: this daemon does not listen for users: start it with `-H tcp://0.0.0.0 --tlsverify`");
        return format!("127.0.0.1:{TLS_PORT}");
    }
    listener
}
