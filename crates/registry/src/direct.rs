//! Registry requests that a client makes itself, without the daemon.

use std::path::PathBuf;
use std::time::Duration;

use http_client::Proxies;

use crate::client::{InsecureRegistry, Registries, Settings};

/// How long to wait for a registry that sends no data.
const TIMEOUT: Duration = Duration::from_secs(30);

/// The default directories for registry certificates.
pub const CERT_DIRS: [&str; 2] = ["/etc/orca/certs.d", "/etc/docker/certs.d"];

/// Returns a client that contacts registries directly, without the daemon. `insecure` lists the registries that do not
/// need verified TLS.
pub fn direct_client(insecure: Vec<InsecureRegistry>) -> Registries {
    let trusted = std::env::var("ORCA_TRUSTED_REGISTRIES").unwrap_or_default();
    Registries::new(Settings {
        mirrors: Vec::new(),
        insecure,
        for_deployers: Vec::new(),
        trusted: trusted.split(',').map(|host| host.trim().to_ascii_lowercase()).collect(),
        certificates: CERT_DIRS.iter().map(PathBuf::from).collect(),
        timeout: TIMEOUT,
        proxies: Proxies::from_environment(),
    })
}

/// Runs a future to completion on a dedicated thread and runtime, so that synchronous code can make network requests.
///
/// # Errors
/// Fails if the thread or the runtime cannot be started.
pub fn block_on<T: Send>(work: impl Future<Output = T> + Send) -> std::io::Result<T> {
    let run = || tokio::runtime::Builder::new_current_thread().enable_all().build().map(|own| own.block_on(work));
    std::thread::scope(|scope| {
        let thread = std::thread::Builder::new().spawn_scoped(scope, run)?;
        thread.join().unwrap_or_else(|_| Err(std::io::Error::other("the thread panicked")))
    })
}
