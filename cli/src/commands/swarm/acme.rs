//! The `--acme-*` flags of `orca swarm update`.

use std::path::{Path, PathBuf};

use api::control::{BindAcmeAccountRequest, UpdateAcmeRequest};

use crate::client::{Client, read_pem};
use crate::commands::secret;
use crate::error::{Error, Result};
use crate::output::options;

const HMAC_KEY_MAX: usize = 4096;

/// The settings with which the certificates of routes are ordered.
#[derive(Debug, clap::Args)]
pub struct AcmeFlags {
    /// PEM file with additional CAs to trust when connecting to the ACME server ("" removes them)
    #[arg(long, value_name = "FILE")]
    acme_ca_file: Option<String>,
    /// Directory URL of the ACME server for routes, whose terms of service you accept (default and "": Let's Encrypt)
    #[arg(long, value_name = "URL")]
    acme_directory: Option<String>,
    /// File with the HMAC key of an external account binding, as the CA shows it ("-" for STDIN)
    #[arg(long, value_name = "FILE", requires = "acme_eab_kid")]
    acme_eab_key_file: Option<PathBuf>,
    /// Key ID of an external account binding, with which a new ACME account is registered
    #[arg(long, value_name = "ID", requires = "acme_eab_key_file")]
    acme_eab_kid: Option<String>,
    /// Contact address for the ACME account ("" removes it)
    #[arg(long, value_name = "ADDRESS")]
    acme_email: Option<String>,
}

impl AcmeFlags {
    /// Sends the settings that were given, if any, to the swarm and to the node's projects.
    pub async fn apply(self, client: &mut Client) -> Result<()> {
        let ca = self.acme_ca_file.map(read_certificates).transpose()?;
        let settings = UpdateAcmeRequest { directory: self.acme_directory, email: self.acme_email, ca };

        let warning = match self.acme_eab_kid.zip(self.acme_eab_key_file) {
            Some((key_id, file)) => {
                let key = secret::create::read(&file, HMAC_KEY_MAX)?;
                let key = model::text::read(key.as_slice());
                let key = key.map_err(|source| Error::File { action: "read", path: file, source })?;
                let hmac_key = key.trim().to_owned();
                let request =
                    BindAcmeAccountRequest { settings: Some(settings), key_id, hmac_key, swarm_account: None };
                client::routes::bind_acme_account(client, request).await?
            }
            None if settings == UpdateAcmeRequest::default() => None,
            None => client::routes::update_acme(client, settings).await?,
        };

        if let Some(warning) = warning {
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
