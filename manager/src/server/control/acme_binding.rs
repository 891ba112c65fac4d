//! Registers an ACME account with an external account binding (RFC 8555, section 7.3.4).
//!
//! The binding is needed only for the registration, so its key exists only in the request.

use std::time::Duration;

use api::control::{BindAcmeAccountRequest, UpdateAcmeRequest};
use base64::Engine;
use base64::prelude::BASE64_URL_SAFE_NO_PAD;
use instant_acme::ExternalAccountKey;
use tonic::Status;

use super::{ControlApi, certificates};
use crate::leader::certificates::register_account;
use crate::state::Command;
use crate::state::certificates::{AcmeAccount, AcmeSettings, CertificateChange, HostCertificate};

/// How long the swarm's account may take to reach the swarm manager on this node.
const REPLICATION_TIMEOUT: Duration = Duration::from_secs(15);

/// Stores the settings and the new account, or nothing if the server refuses the binding. Returns the account's URL.
pub async fn bind(api: &ControlApi, request: BindAcmeAccountRequest) -> Result<String, Status> {
    if api.is_already_applied() {
        return Ok(api.store.snapshot().certificates.account.as_ref().map(|it| it.url.clone()).unwrap_or_default());
    }

    let changes = request.settings.unwrap_or_default();
    let update = certificates::update_command(changes.clone())?;
    let account = match &request.swarm_account {
        Some(url) => swarm_account(api, url).await?,
        None => register(api, changes, binding(request.key_id, &request.hmac_key)?).await?,
    };

    let url = account.url.clone();
    api.propose_all(vec![update, Command::ChangeCertificates(CertificateChange::SetAccount(account))]).await?;
    reset_backoffs(api).await;
    Ok(url)
}

fn binding(key_id: String, hmac_key: &str) -> Result<ExternalAccountKey, Status> {
    if key_id.is_empty() {
        return Err(Status::invalid_argument("the key ID of the external account binding is empty"));
    }

    // Some CAs show the key with padding, or in the standard alphabet.
    let text = hmac_key.trim().trim_end_matches('=').replace('+', "-").replace('/', "_");
    let key = BASE64_URL_SAFE_NO_PAD.decode(text).ok().filter(|key| !key.is_empty()).ok_or_else(|| {
        Status::invalid_argument("the HMAC key of the external account binding must be Base64, as the CA shows it")
    })?;
    Ok(ExternalAccountKey::new(key_id, &key))
}

async fn register(
    api: &ControlApi,
    changes: UpdateAcmeRequest,
    binding: ExternalAccountKey,
) -> Result<AcmeAccount, Status> {
    let current = AcmeSettings::clone(&api.store.snapshot().certificates.acme);
    let settings = AcmeSettings {
        directory: changes.directory.unwrap_or(current.directory),
        email: changes.email.unwrap_or(current.email),
        ca: changes.ca.unwrap_or(current.ca),
        ..current
    };

    register_account(api.acme.as_ref(), &settings, &binding).await.map_err(|reason| {
        Status::failed_precondition(format!(
            "cannot register an account at {}: {reason}; check the directory, the key ID and the HMAC key",
            settings.directory_url()
        ))
    })
}

async fn swarm_account(api: &ControlApi, url: &str) -> Result<AcmeAccount, Status> {
    let store = api.swarm.lock().clone().unwrap_or_else(|| api.store.clone());
    let mut changes = store.watch();
    let replicated = async {
        loop {
            if let Some(account) = store.snapshot().certificates.account.as_ref().filter(|it| it.url == url) {
                return Some(AcmeAccount::clone(account));
            }
            changes.changed().await.ok()?;
        }
    };

    tokio::time::timeout(REPLICATION_TIMEOUT, replicated).await.ok().flatten().ok_or_else(|| {
        Status::failed_precondition(
            "the swarm has its new ACME account, but this node's projects do not, because its manager is behind the \
             leader; if they have routes, repeat the command with a new binding",
        )
    })
}

/// Lets the hosts that failed without the account try again immediately.
async fn reset_backoffs(api: &ControlApi) {
    let state = api.store.snapshot();
    let failed = state.certificates.hosts.iter().filter(|(_, record)| record.failure.is_some());
    let commands = Vec::from_iter(failed.map(|(host, record)| {
        let record = Some(Box::new(HostCertificate { failure: None, ..HostCertificate::clone(record) }));
        Command::ChangeCertificates(CertificateChange::Put { host: host.clone(), record, based_on: state.version })
    }));

    if !commands.is_empty()
        && let Err(error) = api.store.propose(commands).await
    {
        tracing::warn!(%error, "failed to reset the backoffs of certificate orders");
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_has_either_alphabet_and_is_never_quoted() {
        for key in ["-_8", "+/8=\n"] {
            assert!(binding("id".into(), key).is_ok(), "{key}");
        }

        for (id, key) in [("", "hunter22"), ("id", "hunter22!"), ("id", "\n")] {
            let error = binding(id.into(), key).err().unwrap();
            assert!(!error.message().contains("hunter"), "{error}");
        }
    }
}
