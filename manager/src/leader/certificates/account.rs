//! Registers and loads the cluster's ACME account.

use std::sync::Arc;

use instant_acme::{Account, ExternalAccountKey, NewAccount};
use model::SecretData;

use super::Context;
use super::client::{Client, Connect};
use super::failure::{BINDING_REQUIRED, Failure};
use crate::nodes::worker_input::sanitize_line;
use crate::state::Command;
use crate::state::certificates::{AcmeAccount, AcmeSettings, CertificateChange};

const REASON_MAX: usize = 500;

/// Returns the account at the configured server. Registers one if there is none, or if its URL is `lost`.
///
/// A lost account stays stored until it has a successor, because one with a binding cannot be registered again.
pub(super) async fn open(context: &Context, settings: &AcmeSettings, lost: Option<&str>) -> Result<Account, Failure> {
    let client = Client::connect(context.connect.as_ref(), settings).await?;
    let directory = settings.directory_url();
    let save =
        |account| context.store.propose(vec![Command::ChangeCertificates(CertificateChange::SetAccount(account))]);

    let registration = context.registration.lock().await;
    let stored = context.store.snapshot().certificates.account.clone();
    let Some(stored) = stored.filter(|it| it.directory == directory && Some(it.url.as_str()) != lost) else {
        if client.directory(directory).await?.requires_binding {
            return Err(Failure::rejected(BINDING_REQUIRED));
        }

        let (account, stored) = register(client, settings, None).await?;
        save(stored).await?;
        return Ok(account);
    };
    drop(registration);

    let builder = Account::builder_with_http(Box::new(client));
    let account = builder.from_parts(stored.url.clone(), stored.key.reveal().into(), directory.to_owned()).await?;
    if stored.email != settings.email {
        // A rejected address must not prevent a renewal.
        match account.update_contacts(contact(settings).as_deref().as_slice()).await {
            Ok(()) => drop(save(AcmeAccount { email: settings.email.clone(), ..AcmeAccount::clone(&stored) }).await?),
            Err(error) => tracing::warn!(?error, "failed to update the email address of the ACME account"),
        }
    }
    Ok(account)
}

/// Registers an account that is bound to an external one. The error is a message for the user.
pub(crate) async fn register_account(
    connect: Option<&Arc<dyn Connect>>,
    settings: &AcmeSettings,
    binding: &ExternalAccountKey,
) -> Result<AcmeAccount, String> {
    let registered = async { register(Client::connect(connect, settings).await?, settings, Some(binding)).await };
    registered.await.map(|(_, stored)| stored).map_err(|failure| sanitize_line(&failure.to_string(), REASON_MAX))
}

async fn register(
    client: Client,
    settings: &AcmeSettings,
    binding: Option<&ExternalAccountKey>,
) -> Result<(Account, AcmeAccount), Failure> {
    let directory = settings.directory_url().to_owned();
    let mailto = contact(settings);
    let mailto = mailto.as_deref();
    let request = NewAccount { contact: mailto.as_slice(), terms_of_service_agreed: true, only_return_existing: false };

    let builder = Account::builder_with_http(Box::new(client));
    let (account, credentials) = builder.create(&request, directory.clone(), binding).await?;
    tracing::info!(directory, "registered an ACME account and agreed to the server's terms of service");

    let key = SecretData::new(credentials.private_key().secret_pkcs8_der().to_vec());
    let stored = AcmeAccount { directory, url: account.id().to_owned(), email: settings.email.clone(), key };
    Ok((account, stored))
}

fn contact(settings: &AcmeSettings) -> Option<String> {
    (!settings.email.is_empty()).then(|| format!("mailto:{}", settings.email))
}
