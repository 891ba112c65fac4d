//! `orca user revoke`.

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result, combine_errors};
use crate::output::format;

/// Arguments of `orca user revoke`.
#[derive(Debug, clap::Args)]
pub struct RevokeArgs {
    /// Names of the users
    #[arg(required_unless_present = "all")]
    names: Vec<String>,
    /// Revoke every user and delete their CA; the next user gets a new CA
    #[arg(long, conflicts_with = "names")]
    all: bool,
}

/// Revokes users and prints their names. Continues after a failure.
pub async fn revoke(host: &DaemonTarget, RevokeArgs { names, all }: RevokeArgs) -> Result<()> {
    let mut client = Client::connect(host).await?;
    let mut failures = Vec::new();
    for name in names.iter().cloned().chain(all.then(String::new)) {
        match client::users::revoke(&mut client, name.clone(), all).await {
            Ok(mut reply) => {
                reply.revoked.iter().try_for_each(|name| format::write(&format!("{name}\n")))?;
                reply.created.retain(|created| !names.contains(created));
                if !reply.created.is_empty() {
                    let created = reply.created.join(" ");
                    eprintln!("{name} created users that keep their access, and may have kept their keys: {created}");
                    eprintln!(
                        "To end that, run `orca user revoke {created}`, or `orca user renew --overlap 0s NAME` for each."
                    );
                }
            }
            Err(status) => failures.push(Error::from(status).to_string()),
        }
    }
    combine_errors(failures)
}
