//! Finds the address at which a user reaches the manager.

use std::fmt;
use std::time::Duration;

use api::client::{Endpoint, TLS_PORT};
use api::daemon::GetDaemonRequest;
use api::swarm::GetSwarmRequest;
use api::tls::Identity;
use tokio::time::{sleep, timeout};

use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::human::bracketed;

/// How long a manager may take to open its port after the first user was created.
const LISTEN_TIMEOUT: Duration = Duration::from_secs(10);
/// How long an address may take to answer. A firewall usually sends no answer.
const ANSWER_TIMEOUT: Duration = Duration::from_secs(5);
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// A `tcp://` address.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Address {
    pub host: String,
    port: u16,
}

impl Address {
    /// Parses `[tcp://]HOST[:PORT]`.
    pub fn parse(text: &str) -> Result<Self> {
        let url = if text.contains("://") { text.to_owned() } else { format!("tcp://{text}") };
        let Endpoint::Tcp { host, port } = Endpoint::parse(&url)? else {
            return Err(Error::Flag { flag: "--address", value: text.into(), reason: "expected HOST[:PORT]".into() });
        };
        Ok(Self { host, port })
    }
}

impl fmt::Display for Address {
    /// Always includes the port, because Docker's default for a context is 2375.
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "tcp://{}:{}", bracketed(&self.host), self.port)
    }
}

/// Returns the host through which `client` has reached the manager, or else the manager's own address. `listener` is
/// the address that the daemon listens on, or empty.
pub async fn first_choice(client: &mut Client, listener: &str) -> Result<Address> {
    if client.address().starts_with("tcp://") {
        return Address::parse(client.address());
    }

    let own = if listener.is_empty() {
        let advertised = client.swarm.get_swarm(GetSwarmRequest {}).await?.into_inner().address;
        Address { host: if advertised.is_empty() { "localhost".into() } else { advertised }, port: TLS_PORT }
    } else {
        Address::parse(listener)?
    };

    // A manager often advertises a private address, which a pipeline cannot reach.
    let Some(target) = client.address().strip_prefix("ssh://").and_then(|rest| rest.split('/').next()) else {
        return Ok(own);
    };
    let host = client::servers::hostname_of(target).await.filter(|name| api::identity::is_server_name(name));
    Ok(Address { host: host.unwrap_or(own.host), port: own.port })
}

/// Waits until the manager listens for users, and returns its address. Over SSH, returns one that accepts `identity`.
///
/// # Errors
/// Returns a warning that says how to make `first_choice` work.
pub async fn find_working(client: &mut Client, first_choice: &Address, identity: Identity) -> Result<Address, String> {
    if client.address().starts_with("tcp://") {
        return Ok(first_choice.clone());
    }

    let own = timeout(LISTEN_TIMEOUT, wait_for_listener(client)).await.map_err(|_| {
        format!(
            "the manager has not opened port {TLS_PORT} within {} s; `orca info` says why",
            LISTEN_TIMEOUT.as_secs()
        )
    })?;
    if !client.address().starts_with("ssh://") {
        return Ok(own);
    }

    let Err(reason) = log_in(first_choice, &identity).await else { return Ok(first_choice.clone()) };
    if own != *first_choice && log_in(&own, &identity).await.is_ok() {
        return Ok(own);
    }
    Err(format!(
        "this machine cannot reach {first_choice}: {reason}. Allow {0}/tcp for your users on the managers, for example \
         with `ufw allow {0}/tcp`, and in your provider's firewall",
        first_choice.port
    ))
}

async fn wait_for_listener(client: &mut Client) -> Address {
    loop {
        if let Ok(daemon) = client.daemon.get_daemon(GetDaemonRequest {}).await
            && !daemon.get_ref().tcp_address.is_empty()
            && let Ok(address) = Address::parse(&daemon.get_ref().tcp_address)
        {
            return address;
        }
        sleep(POLL_INTERVAL).await;
    }
}

/// Sends one request as the user.
async fn log_in(address: &Address, identity: &Identity) -> Result<(), String> {
    let host = DaemonTarget {
        address: address.to_string(),
        explicit: true,
        context: String::new(),
        identity: Some(identity.clone()),
        dry_run: false,
        for_projects: false,
        cluster: None,
    };

    let request = async { Ok::<_, Error>(Client::connect_if_running(&host).await?.is_in_swarm().await?) };
    let answer = timeout(ANSWER_TIMEOUT, Box::pin(request)).await.map_err(|_| "no answer")?;
    answer.map(drop).map_err(|error| error.to_string())
}
