//! `orca logout`.

use clap::Args;
use registry::login::LogoutResult;

use super::login::domain;
use crate::error::Result;
use crate::output::format;
use crate::registry::logins;

/// Arguments of `orca logout`.
#[derive(Debug, Args)]
pub struct LogoutArgs {
    /// Registry server (default: docker.io)
    server: Option<String>,
}

/// Removes the stored credentials of a registry.
pub async fn logout(args: LogoutArgs) -> Result<()> {
    let domain = domain(args.server.as_deref())?;
    let logins = logins()?;
    match logins.erase(&domain)? {
        LogoutResult::Removed => format::write(&format!("Removing login credentials for {domain}\n")),
        LogoutResult::NotLoggedIn => format::write(&format!("Not logged in to {domain}\n")),
    }
}
