//! Obtains a certificate and writes a user's bundle, for `orca user create` and `orca user renew`.

use std::os::unix::fs::DirBuilderExt;
use std::path::PathBuf;
use std::time::Duration;

use api::control::{CreateUserResponse, UserCertificateRequest};
use api::daemon::GetDaemonRequest;
use api::identity::NodeKey;
use docker_types::convert::nanos;

use super::address::{self, Address};
use crate::client::Client;
use crate::context::archive;
use crate::context::store::{Context, Store, Tls};
use crate::error::{Error, Result};
use crate::output::{format, options};

/// The flags that describe a bundle.
#[derive(Debug, clap::Args)]
pub struct BundleArgs {
    /// Validity period of the certificate, such as 8h or 30d
    #[arg(long, value_name = "DURATION", default_value = "90d", value_parser = model::duration::parse_with_days)]
    ttl: Duration,
    /// Address at which the user reaches a manager (default: that of the current one)
    #[arg(long, value_name = "HOST[:PORT]")]
    address: Option<String>,
    /// Directory to create for the bundle (default: ~/.orca/users/NAME)
    #[arg(short, long, value_name = "DIR")]
    output: Option<PathBuf>,
}

/// Validates the name of a user, which also names the default directory.
pub fn parse_name(name: &str) -> std::result::Result<String, model::NameError> {
    model::check_object_name("user", name).map(|()| name.to_owned())
}

/// A bundle that only lacks its certificate. The private key never leaves this machine.
pub struct Bundle {
    name: String,
    dir: PathBuf,
    context: Context,
    key: String,
    operator_ca: String,
    /// The address, unless the user has chosen it.
    default_address: Option<Address>,
}

impl Bundle {
    /// Generates a key and creates the directory, so that an unusable path does not leave a certificate without a key.
    pub async fn prepare(
        client: &mut Client,
        store: &Store,
        name: &str,
        args: BundleArgs,
    ) -> Result<(Self, UserCertificateRequest)> {
        let BundleArgs { ttl, address, output } = args;
        let daemon = client.daemon.get_daemon(GetDaemonRequest {}).await?.into_inner();
        let first_choice = match &address {
            Some(text) => Address::parse(text)?,
            None => address::first_choice(client, &daemon.tcp_address).await?,
        };

        let context = Context::new(name, &first_choice.to_string());
        let server_name = first_choice.host.clone();
        let default_address = address.is_none().then_some(first_choice);
        let key = NodeKey::generate()?;
        let request = UserCertificateRequest { ttl: nanos(ttl), public_key: key.public, server_name };

        // The working directory is often a project, where `COPY . .` and `git add .` would pick up the key.
        let dir = match output {
            None => store.create_bundle_dir(name)?,
            Some(path) => match std::fs::DirBuilder::new().mode(0o700).create(&path) {
                Ok(()) => path,
                Err(source) => return Err(Error::File { action: "create the bundle directory", path, source }),
            },
        };
        let bundle =
            Self { name: name.into(), dir, context, key: key.pem, operator_ca: daemon.tcp_ca, default_address };
        Ok((bundle, request))
    }

    /// Writes the files, with the certificate in `reply`.
    pub async fn write(&mut self, client: &mut Client, reply: CreateUserResponse) -> Result<()> {
        let user = reply.user.ok_or(api::Error::Missing("user"))?;
        self.context.description = format!("{} ({})", user.name, user.role);
        let tls = Tls { ca: reply.ca + &self.operator_ca, cert: user.certificate, key: self.key.clone() };
        if let Some(first_choice) = &self.default_address {
            match address::find_working(client, first_choice, tls.clone().into()).await {
                Ok(address) => self.context.host = address.to_string(),
                Err(problem) => options::warn(&problem),
            }
        }
        self.context.tls = Some(tls);

        archive::write_bundle(&self.context, &self.dir).map_err(|source| {
            self.discard();
            Error::File { action: "write the bundle to", path: self.dir.clone(), source }
        })
    }

    /// Removes the directory after a failure.
    pub fn discard(&self) {
        // Report the original error even if the cleanup fails.
        let _ = std::fs::remove_dir_all(&self.dir);
    }

    /// Prints the bundle's path, and how to use it. `action` is what happened to the user, such as `Created`.
    /// `options` are those for `context import`, each after a space.
    pub fn print(&self, action: &str, options: &str) -> Result<()> {
        let name = &self.name;
        let dir = self.dir.display();
        let address = &self.context.host;
        eprintln!("{action} user {name}. The bundle contains a private key. Use it with one of:");
        eprintln!("  orca context import{options} {name} {dir}");
        eprintln!("  export DOCKER_HOST={address} DOCKER_TLS_VERIFY=1 DOCKER_CERT_PATH={dir}");
        format::write(&format!("{dir}\n"))
    }
}
