//! `orca login` and `orca logout`.

use std::io::BufRead;

use clap::Args;
use oci::reference::registry_host;
use registry::Credentials;
use registry::login::LogoutResult;

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::safe::SafeText;
use crate::output::{format, terminal};
use crate::registry::{logins, to_proto};

/// Maximum length of a password read from standard input, in bytes.
const PASSWORD_MAX: u64 = 64 << 10;

/// Arguments of `orca login`.
#[derive(Debug, Args)]
pub struct LoginArgs {
    /// Username
    #[arg(short, long)]
    username: Option<String>,
    /// Password or token (visible to other users of this machine while the command runs)
    #[arg(short, long, conflicts_with = "password_stdin")]
    password: Option<String>,
    /// Take the password from stdin
    #[arg(long, requires = "username")]
    password_stdin: bool,
    /// Registry server (default: docker.io)
    server: Option<String>,
}

/// Verifies the user's credentials with the registry and stores them if they are valid.
pub async fn login(host: &DaemonTarget, args: LoginArgs) -> Result<()> {
    let domain = domain(args.server.as_deref())?;
    let logins = logins()?;
    if args.password.is_some() {
        eprintln!("WARNING! Using --password via the CLI is insecure. Use --password-stdin.");
    }

    // If no credentials were given, try the stored ones first.
    let stored = logins.get(&domain)?.filter(|_| args.username.is_none() && args.password.is_none());
    let client = Client::connect_or_start(host).await?;
    if stored.is_some() && client::images::login(&client, domain.clone(), stored.map(to_proto)).await.is_ok() {
        eprintln!("Authenticating with existing credentials...");
        return format::write("Login Succeeded\n");
    }

    let username = match args.username {
        Some(username) => username,
        None => prompt("Username: ", false)?,
    };
    let password = match args.password {
        Some(password) => password,
        None if args.password_stdin => password_from_stdin()?,
        None => prompt("Password: ", true)?,
    };
    if username.is_empty() || password.is_empty() {
        return Err(Error::Registry("username and password are required".into()));
    }

    let mut credentials = Credentials::Password { username, password };
    if let Some(token) = client::images::login(&client, domain.clone(), Some(to_proto(credentials.clone()))).await? {
        credentials = Credentials::IdentityToken(token);
    }

    if logins.set(&domain, &credentials)? {
        eprintln!(
            "\nWARNING! Your credentials are stored unencrypted in '{}'.\nConfigure a credential helper (credsStore) to remove this warning.\n",
            logins.path().display()
        );
    }
    format::write("Login Succeeded\n")
}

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

/// Extracts the registry host from the `SERVER` argument, which may also be a URL.
fn domain(server: Option<&str>) -> Result<String> {
    let server = server.unwrap_or_default();
    registry_host(server).ok_or_else(|| Error::Registry(format!("invalid registry {server:?}: expected HOST[:PORT]")))
}

fn password_from_stdin() -> Result<String> {
    let read = model::text::read_within(std::io::stdin().lock(), PASSWORD_MAX);
    let password =
        read.map_err(|source| Error::Terminal { action: "read the password from standard input", source })?;
    let password = password.strip_suffix('\n').unwrap_or(&password);
    Ok(password.strip_suffix('\r').unwrap_or(password).to_owned())
}

fn prompt(question: &str, secret: bool) -> Result<String> {
    let failed = |source| Error::Terminal { action: "ask for credentials", source };
    if !terminal::stdin_is_terminal() {
        return Err(Error::Unsupported {
            what: "an interactive login without a terminal".into(),
            instead: "use --username and --password-stdin".into(),
        });
    }

    SafeText::new(question).eprint();
    let hidden = if secret { Some(terminal::InputMode::hidden()?) } else { None };
    let mut input = String::new();
    let read = std::io::stdin().lock().read_line(&mut input).map_err(failed);
    drop(hidden);
    if secret {
        eprintln!();
    }

    read?;
    Ok(input.trim_end_matches(['\r', '\n']).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn server_argument_is_normalized_to_host() {
        for (server, expected) in [
            (None, Some("docker.io")),
            (Some("https://index.docker.io/v1/"), Some("docker.io")),
            (Some("localhost:5000"), Some("localhost:5000")),
            (Some("https://r.example/v2/"), Some("r.example")),
            (Some("registry"), Some("registry")),
            (Some("[::1]:5000"), Some("[::1]:5000")),
            (Some("a b"), None),
            (Some("../x"), None),
        ] {
            assert_eq!(domain(server).ok().as_deref(), expected, "{server:?}");
        }
    }
}
