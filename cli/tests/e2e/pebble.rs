//! Pebble, Let's Encrypt's ACME server for tests, with a DNS server and a proxy that injects faults.

use std::time::{Duration, Instant};

use serde_json::{Value, json};
use testkit::{Host, TIMEOUT};

const START: &str = r#"
cd "$0"
export PEBBLE_VA_NOSLEEP=1 PEBBLE_WFE_NONCEREJECT=0
pebble-challtestsrv -defaultIPv4 "$1" -defaultIPv6 '' -http01 '' -https01 '' -tlsalpn01 '' >>log 2>&1 &
pebble -config config.json -dnsserver "$2" >>log 2>&1 &
python3 faults.py >>log 2>&1 &
"#;

const PROBE: &str = r#"
cd "$0"
get() { curl -sf --noproxy '*' --max-time 10 --cacert server.pem "$@"; }
get https://127.0.0.1:14001/dir && get -o root.pem https://127.0.0.1:15000/roots/0 && dig -p 8053 @127.0.0.1 example.com
"#;

/// The HMAC key of the external account `orca`.
pub const HMAC_KEY: &str = "aG1hYy1rZXktb2YtdGhlLWV4dGVybmFsLWFjY291bnQ";

/// How the server treats requests.
#[derive(Debug, Clone, Copy)]
pub enum Fault {
    None,
    /// Connections are closed without a response.
    Down,
    /// Requests get status 429, with a `Retry-After` of three days.
    RateLimited,
    /// Certificates are issued, but requests to download them hang.
    StalledDownloads,
    /// Every order's first download gets status 404.
    LaggingReplica,
    /// The server offers renewal information, and calls every certificate due.
    Revocation,
    /// The account that sends the next request is treated as deactivated, in Boulder's way.
    DeactivatedAccount,
}

/// An ACME server on a simulated host. Its processes end with the host's PID namespace.
pub struct Pebble {
    dir: tempfile::TempDir,
    directory: String,
}

impl Pebble {
    /// Starts a server that validates every name at the IP address `resolves_to`, on ports 80 and 443.
    pub fn start(host: &Host, resolves_to: &str) -> Self {
        Self::with_lifetime(host, resolves_to, Duration::from_secs(90 * 24 * 3600))
    }

    /// Starts a server whose certificates are valid for `lifetime`.
    pub fn with_lifetime(host: &Host, resolves_to: &str, lifetime: Duration) -> Self {
        Self::launch(host, resolves_to, "127.0.0.1:8053", json!({ "certificateValidityPeriod": lifetime.as_secs() }))
    }

    /// Starts a server that registers only accounts that are bound with [`HMAC_KEY`].
    pub fn with_external_account(host: &Host) -> Self {
        let settings =
            json!({ "externalAccountBindingRequired": true, "externalAccountMACKeys": { "orca": HMAC_KEY } });
        Self::launch(host, &host.address(), "127.0.0.1:8053", settings)
    }

    /// Starts a server that looks up names at the name server on `host`.
    pub fn with_name_server(host: &Host) -> Self {
        Self::launch(host, "127.0.0.1", &format!("{}:53", host.address()), json!({}))
    }

    fn launch(host: &Host, resolves_to: &str, name_server: &str, mut settings: Value) -> Self {
        let pebble =
            Self { dir: tempfile::tempdir().unwrap(), directory: format!("https://{}:14001/dir", host.address()) };
        let server = rcgen::generate_simple_self_signed([host.address(), "127.0.0.1".into()]).unwrap();
        let common = json!({
            "listenAddress": "127.0.0.1:14000",
            "managementListenAddress": "127.0.0.1:15000",
            "certificate": "server.pem",
            "privateKey": "server.key",
            "httpPort": 80,
            "tlsPort": 443,
        });
        settings.as_object_mut().unwrap().extend(common.as_object().unwrap().clone());
        let config = json!({ "pebble": settings });

        pebble.write("server.pem", &server.cert.pem());
        pebble.write("server.key", &server.signing_key.serialize_pem());
        pebble.write("config.json", &config.to_string());
        pebble.write("faults.py", include_str!("pebble.py"));
        pebble.inject(Fault::None);
        host.run(&["sh", "-c", START, &pebble.path("."), resolves_to, name_server]);

        let start = Instant::now();
        while !host.command("sh").args(["-c", PROBE, &pebble.path(".")]).output().unwrap().status.success() {
            assert!(start.elapsed() < TIMEOUT, "Pebble did not start:\n{}", pebble.log());
            std::thread::sleep(Duration::from_millis(100));
        }
        pebble
    }

    /// Makes the cluster of `manager` order its certificates from this server.
    pub fn configure(&self, manager: &Host) {
        let directory = self.directory.as_str();
        let ca = self.path("server.pem");
        let email = "--acme-email=admin@example.com";
        manager.ok(&["swarm", "update", "--acme-directory", directory, "--acme-ca-file", &ca, email]);
    }

    /// Returns the path of the root certificate that clients must trust.
    pub fn root(&self) -> String {
        self.path("root.pem")
    }

    /// Returns the number of certificates that the server has issued.
    pub fn issued(&self) -> usize {
        self.log().matches("Issued certificate serial").count()
    }

    /// Returns the number of orders that named the certificate that they replace.
    pub fn replacements(&self) -> usize {
        self.log().matches("order with replaces").count()
    }

    pub fn inject(&self, fault: Fault) {
        self.write("fault.new", &format!("{fault:?}"));
        sys::fs::rename(self.path("fault.new"), self.path("fault")).unwrap();
    }

    fn log(&self) -> String {
        std::fs::read_to_string(self.path("log")).unwrap_or_default()
    }

    fn path(&self, name: &str) -> String {
        self.dir.path().join(name).display().to_string()
    }

    fn write(&self, name: &str, text: &str) {
        std::fs::write(self.path(name), text).unwrap();
    }
}
