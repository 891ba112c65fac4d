//! Registers and loads the cluster's ACME account.

use instant_acme::{Account, AccountBuilder, NewAccount};
use model::SecretData;

use super::Context;
use super::client::Client;
use super::failure::Failure;
use crate::state::Command;
use crate::state::certificates::{AcmeAccount, AcmeSettings, CertificateChange};

/// Returns the account at the configured server, and registers one if there is none.
pub(super) async fn open(context: &Context, settings: &AcmeSettings) -> Result<Account, Failure> {
    let builder = builder(context, settings.ca.clone()).await?;
    let directory = settings.directory_url().to_owned();
    let email = settings.email.clone();
    let mailto = format!("mailto:{email}");
    let contact = Vec::from_iter((!email.is_empty()).then_some(mailto.as_str()));
    let save =
        |account| context.store.propose(vec![Command::ChangeCertificates(CertificateChange::SetAccount(account))]);

    let registration = context.registration.lock().await;
    let stored = context.store.snapshot().certificates.account.clone();
    let Some(stored) = stored.filter(|account| account.directory == directory) else {
        let request = NewAccount { contact: &contact, terms_of_service_agreed: true, only_return_existing: false };
        let (account, credentials) = builder.create(&request, directory.clone(), None).await?;
        let key = SecretData::new(credentials.private_key().secret_pkcs8_der().to_vec());
        tracing::info!(directory, "registered an ACME account and agreed to the server's terms of service");
        save(AcmeAccount { directory, url: account.id().to_owned(), email, key }).await?;
        return Ok(account);
    };
    drop(registration);

    let account = builder.from_parts(stored.url.clone(), stored.key.reveal().into(), directory).await?;
    if stored.email != email {
        // A rejected address must not prevent a renewal.
        match account.update_contacts(&contact).await {
            Ok(()) => drop(save(AcmeAccount { email, ..AcmeAccount::clone(&stored) }).await?),
            Err(error) => tracing::warn!(?error, "failed to update the email address of the ACME account"),
        }
    }
    Ok(account)
}

async fn builder(context: &Context, ca: String) -> Result<AccountBuilder, Failure> {
    let connector = context.connect.clone().ok_or_else(|| Failure::unavailable("this manager has no HTTPS client"))?;
    let transport = tokio::task::spawn_blocking(move || connector.connect(&ca)).await;
    let transport = transport.unwrap_or_else(|error| Err(error.to_string())).map_err(Failure::unavailable)?;
    Ok(Account::builder_with_http(Box::new(Client(transport))))
}
