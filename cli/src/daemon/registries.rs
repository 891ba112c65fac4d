//! The daemon's registry flags.

use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::Args;
use image::registry::{Insecure, Proxies, Settings, origin};

use crate::error::{Error, Result};

/// The default directories for registry certificates.
pub const CERTS: [&str; 2] = ["/etc/orca/certs.d", "/etc/docker/certs.d"];
/// The default idle timeout for registry connections, in seconds.
const TIMEOUT: u64 = 30;

/// Registry options of the daemon
#[derive(Debug, Args)]
pub struct RegistryArgs {
    /// Preferred mirror for docker.io images: an http:// or https:// URL
    #[arg(long, value_name = "URL")]
    registry_mirror: Vec<String>,
    /// Allow plain HTTP or unverified TLS for a registry: HOST[:PORT] or ADDRESS/PREFIX
    #[arg(long, value_name = "REGISTRY")]
    insecure_registry: Vec<String>,
    /// Directory with registry CA and client certificates, laid out as HOST[:PORT]/ca.crt
    #[arg(long, value_name = "DIR", default_values = CERTS)]
    registry_certs: Vec<PathBuf>,
    /// Seconds to wait for data from a registry before timing out
    #[arg(long, value_name = "SECONDS", default_value_t = TIMEOUT, value_parser = clap::value_parser!(u64).range(1..=3600))]
    registry_timeout: u64,
}

impl RegistryArgs {
    /// Returns the non-default settings as command-line arguments for the systemd unit.
    pub fn words(&self) -> Vec<String> {
        let texts =
            |flag: &str, values: &[String]| values.iter().map(|value| format!("{flag}={value}")).collect::<Vec<_>>();
        let mut words = texts("--registry-mirror", &self.registry_mirror);
        words.extend(texts("--insecure-registry", &self.insecure_registry));
        if !self.registry_certs.iter().map(PathBuf::as_path).eq(CERTS.map(Path::new)) {
            words.extend(self.registry_certs.iter().map(|dir| format!("--registry-certs={}", super::absolute(dir))));
        }
        if self.registry_timeout != TIMEOUT {
            words.push(format!("--registry-timeout={}", self.registry_timeout));
        }
        words
    }

    /// Validates the flags and converts them to registry settings.
    pub fn settings(&self) -> Result<Settings> {
        let mirrors =
            self.registry_mirror.iter().map(|text| origin::mirror(text).map_err(refused("--registry-mirror", text)));
        let insecure = self
            .insecure_registry
            .iter()
            .map(|text| Insecure::parse(text).map_err(refused("--insecure-registry", text)));
        Ok(Settings {
            mirrors: mirrors.collect::<Result<_>>()?,
            insecure: insecure.collect::<Result<_>>()?,
            certificates: self.registry_certs.clone(),
            patience: Duration::from_secs(self.registry_timeout),
            proxies: Proxies::from_environment(),
        })
    }
}

fn refused<'a>(flag: &'static str, value: &'a str) -> impl FnOnce(image::registry::Error) -> Error + 'a {
    move |error| {
        let reason = match error {
            image::registry::Error::Setting { reason, .. } => reason.to_owned(),
            other => other.to_string(),
        };
        Error::Flag { flag, value: value.to_owned(), reason }
    }
}
