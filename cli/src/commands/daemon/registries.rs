//! The daemon's registry flags.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use http_client::Proxies;
use registry::{CERT_DIRS, InsecureRegistry, Settings, endpoint};

use crate::error::{Error, Result};

/// The default idle timeout for registry connections, in seconds.
const DEFAULT_TIMEOUT_SECS: u64 = 30;

/// Registry options of the daemon
#[derive(Debug, Args)]
pub struct RegistryArgs {
    /// Preferred mirror for docker.io images: an http:// or https:// URL
    #[arg(long, value_name = "URL")]
    registry_mirror: Vec<String>,
    /// Allow plain HTTP or unverified TLS for a registry: HOST[:PORT] or ADDRESS/PREFIX
    #[arg(long, value_name = "REGISTRY")]
    insecure_registry: Vec<String>,
    /// Let deployers use a registry that is on this node or needs its client certificate: HOST[:PORT]
    #[arg(long, value_name = "REGISTRY")]
    deployer_registry: Vec<String>,
    /// Let a registry redirect to private addresses and, if it is a mirror, receive docker.io logins: HOST[:PORT]
    #[arg(long, value_name = "REGISTRY")]
    trusted_registry: Vec<String>,
    /// Directory with registry CA and client certificates, laid out as HOST[:PORT]/ca.crt
    #[arg(long, value_name = "DIR", default_values = CERT_DIRS)]
    registry_certs: Vec<PathBuf>,
    /// Seconds to wait for data from a registry before timing out
    #[arg(long, value_name = "SECONDS", default_value_t = DEFAULT_TIMEOUT_SECS, value_parser = clap::value_parser!(u64).range(1..=3600))]
    registry_timeout: u64,
    /// Proxy for the daemon's HTTP requests [default: $HTTP_PROXY]
    #[arg(long, value_name = "URL")]
    http_proxy: Option<String>,
    /// Proxy for the daemon's HTTPS requests [default: $HTTPS_PROXY]
    #[arg(long, value_name = "URL")]
    https_proxy: Option<String>,
    /// Comma-separated hosts, domains and subnets to reach without a proxy [default: $NO_PROXY]
    #[arg(long, value_name = "LIST")]
    no_proxy: Option<String>,
}

impl RegistryArgs {
    /// Validates the flags and converts them to registry settings.
    pub fn settings(&self) -> Result<Settings> {
        let mirrors = self
            .registry_mirror
            .iter()
            .map(|text| endpoint::parse_mirror(text).map_err(invalid_flag("--registry-mirror", text)));
        let insecure = self
            .insecure_registry
            .iter()
            .map(|text| InsecureRegistry::parse(text).map_err(invalid_flag("--insecure-registry", text)));
        let for_deployers = self
            .deployer_registry
            .iter()
            .map(|text| endpoint::parse_authority(text).map_err(invalid_flag("--deployer-registry", text)));
        let trusted = self
            .trusted_registry
            .iter()
            .map(|text| endpoint::parse_authority(text).map_err(invalid_flag("--trusted-registry", text)));

        Ok(Settings {
            mirrors: mirrors.collect::<Result<_>>()?,
            insecure: insecure.collect::<Result<_>>()?,
            for_deployers: for_deployers.collect::<Result<_>>()?,
            trusted: trusted.collect::<Result<_>>()?,
            certificates: self.registry_certs.clone(),
            timeout: Duration::from_secs(self.registry_timeout),
            proxies: self.proxies(),
        })
    }

    fn proxies(&self) -> Proxies {
        let inherited = Proxies::from_environment();
        let given = |flag: &Option<String>| flag.clone().filter(|value| !value.is_empty());
        Proxies {
            http: given(&self.http_proxy).unwrap_or(inherited.http),
            https: given(&self.https_proxy).unwrap_or(inherited.https),
            no_proxy: given(&self.no_proxy).unwrap_or(inherited.no_proxy),
        }
    }
}

fn invalid_flag<'a>(flag: &'static str, value: &'a str) -> impl FnOnce(registry::Error) -> Error + 'a {
    move |error| {
        let reason = match error {
            registry::Error::InvalidSetting { reason, .. } => reason.to_owned(),
            other => other.to_string(),
        };
        Error::Flag { flag, value: value.to_owned(), reason }
    }
}
