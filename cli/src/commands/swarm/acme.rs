//! The `--acme-*` flags of `orca swarm update`.

use std::path::Path;

use api::control::UpdateAcmeRequest;

use crate::client::{Client, read_pem};
use crate::error::{Error, Result};
use crate::output::options;

/// The settings with which the certificates of routes are ordered.
#[derive(Debug, clap::Args)]
pub struct AcmeFlags {
    /// PEM file with additional CAs to trust when connecting to the ACME server ("" removes them)
    #[arg(long, value_name = "FILE")]
    acme_ca_file: Option<String>,
    /// Directory URL of the ACME server for routes, whose terms of service you accept (default and "": Let's Encrypt)
    #[arg(long, value_name = "URL")]
    acme_directory: Option<String>,
    /// Contact address for the ACME account ("" removes it)
    #[arg(long, value_name = "ADDRESS")]
    acme_email: Option<String>,
}

impl AcmeFlags {
    /// Sends the settings that were given, if any, to the swarm and to the node's projects.
    pub async fn apply(self, client: &mut Client) -> Result<()> {
        let ca = self.acme_ca_file.map(read_certificates).transpose()?;
        let request = UpdateAcmeRequest { directory: self.acme_directory, email: self.acme_email, ca };
        if request == UpdateAcmeRequest::default() {
            return Ok(());
        }

        if let Some(warning) = client::routes::update_acme(client, request).await? {
            options::warn(warning);
        }
        Ok(())
    }
}

fn read_certificates(path: String) -> Result<String> {
    if path.is_empty() {
        return Ok(String::new());
    }
    let certificates = api::tls::certificates_only(&read_pem(Path::new(&path))?);
    if certificates.is_empty() {
        let reason = "the file contains no PEM certificate".into();
        return Err(Error::Flag { flag: "--acme-ca-file", value: path, reason });
    }
    Ok(certificates)
}
