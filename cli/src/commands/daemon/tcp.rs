//! The flags of the TCP listener for remote clients: `orca daemon -H tcp://HOST:TLS_PORT --tlsverify`.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};

use api::client::TLS_PORT;
use api::tls::{ClientAuth, Identity};
use clap::Args;
use daemon::TcpConfig;

use crate::client::read_pem;
use crate::error::{Error, Result};

const DEFAULT_DIR: &str = "/etc/orca/tls";

/// TCP listener and TLS options of the daemon
#[derive(Debug, Args)]
pub struct TcpArgs {
    /// Also listen for remote clients on tcp://ADDRESS[:TLS_PORT] (requires --tlsverify)
    #[arg(short = 'H', long = "host", id = "listen", value_name = "tcp://ADDRESS[:TLS_PORT]")]
    listen: Vec<String>,
    /// Require client certificates (required with -H). Without TLS files, the cluster issues the daemon's certificate
    /// and only users from `orca user create` can connect
    #[arg(long)]
    tlsverify: bool,
    /// Accept clients with a certificate from this CA as admins (default: /etc/orca/tls/ca.pem)
    #[arg(long, value_name = "FILE")]
    tlscacert: Option<PathBuf>,
    /// File with the daemon's certificate (default: /etc/orca/tls/cert.pem)
    #[arg(long, value_name = "FILE")]
    tlscert: Option<PathBuf>,
    /// File with the daemon's private key (default: /etc/orca/tls/key.pem)
    #[arg(long, value_name = "FILE")]
    tlskey: Option<PathBuf>,
}

impl TcpArgs {
    /// Validates the flags and loads the certificates. Returns `None` if no TCP address was given.
    pub fn config(&self) -> Result<Option<TcpConfig>> {
        let addresses = self.listen.iter().map(|text| address(text)).collect::<Result<Vec<_>>>()?;
        let Some(first) = self.listen.first() else { return Ok(None) };
        if !self.tlsverify {
            let reason =
                "anyone who can reach the port would have root access to this machine: specify --tlsverify; listening without TLS is not supported"
                    .into();
            return Err(Error::Flag { flag: "--host", value: first.clone(), reason });
        }
        Ok(Some(TcpConfig { addresses, operator: self.identity()? }))
    }

    /// Loads the operator's TLS files. Returns `None` if none is specified and none exists at its default path.
    fn identity(&self) -> Result<Option<Identity>> {
        let files = [(&self.tlscacert, "ca.pem"), (&self.tlscert, "cert.pem"), (&self.tlskey, "key.pem")];
        let files = files.map(|(given, name)| (given, Path::new(DEFAULT_DIR).join(name)));
        for (given, default) in &files {
            super::require_disk(given.as_ref().unwrap_or(default), None)?;
        }

        if files.iter().all(|(given, default)| given.is_none() && !default.exists()) {
            return Ok(None);
        }
        let [ca, cert, key] = files.map(|(given, default)| read_pem(given.as_ref().unwrap_or(&default)));
        let identity = Identity { ca: ca?, cert: cert?, key: key? };
        identity.server(ClientAuth::Required)?;
        Ok(Some(identity))
    }
}

fn address(text: &str) -> Result<SocketAddr> {
    let invalid = |reason: &str| Error::Flag { flag: "--host", value: text.into(), reason: reason.into() };
    let authority = match text.split_once("://") {
        Some(("tcp", authority)) => authority,
        Some(("unix", _)) => return Err(invalid("the daemon's Unix socket is always orca.sock in --run-dir")),
        _ => return Err(invalid("expected tcp://ADDRESS[:TLS_PORT]")),
    };

    let authority = authority.trim_end_matches('/');
    let authority =
        authority.strip_prefix("localhost").map_or_else(|| authority.to_owned(), |port| format!("127.0.0.1{port}"));
    let authority =
        if authority.is_empty() || authority.starts_with(':') { format!("0.0.0.0{authority}") } else { authority };
    let bare = || authority.trim_matches(['[', ']']).parse().map(|ip| SocketAddr::new(ip, TLS_PORT));

    authority
        .parse()
        .or_else(|_| bare())
        .map_err(|_| invalid("expected an address of this machine, such as tcp://0.0.0.0:2376"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_tcp_addresses_and_rejects_others() {
        let shown = |text: &str| address(text).map(|address| address.to_string());
        assert_eq!(shown("tcp://10.0.0.1:99").unwrap(), "10.0.0.1:99");
        assert_eq!(shown("tcp://0.0.0.0").unwrap(), "0.0.0.0:2376");
        assert_eq!(shown("tcp://:2376").unwrap(), "0.0.0.0:2376");
        assert_eq!(shown("tcp://localhost:1").unwrap(), "127.0.0.1:1");
        assert_eq!(shown("tcp://[::1]").unwrap(), "[::1]:2376");
        for bad in ["unix:///a", "fd://", "10.0.0.1:1", "tcp://host:1", "tcp://1.2.3.4:x"] {
            assert!(shown(bad).is_err(), "{bad}");
        }
    }
}
