//! Tests for remote access to the daemon over TCP with mutual TLS.

use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use rcgen::{
    BasicConstraints, CertificateParams, CertifiedIssuer, DnType, ExtendedKeyUsagePurpose, IsCa, KeyPair, date_time_ymd,
};

use crate::support::{Node, orca_binary};

struct TestCa(CertifiedIssuer<'static, KeyPair>);

/// The parameters of a test certificate.
struct CertSpec<'a> {
    name: &'a str,
    expired: bool,
}

impl TestCa {
    fn new(name: &str) -> Self {
        let mut params = CertificateParams::default();
        params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
        params.distinguished_name.push(DnType::CommonName, name);
        Self(CertifiedIssuer::self_signed(params, KeyPair::generate().unwrap()).unwrap())
    }

    /// Issues a certificate and writes it to `dir` as `cert.pem` and `key.pem`. Also writes the CA certificate of
    /// `trusted` as `ca.pem`. Returns `dir`.
    fn issue(&self, dir: &Path, trusted: &TestCa, spec: CertSpec<'_>) -> PathBuf {
        let key = KeyPair::generate().unwrap();
        let mut params = CertificateParams::new(vec![spec.name.to_owned()]).unwrap();
        params.distinguished_name.push(DnType::CommonName, "ci");
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth];
        if spec.expired {
            (params.not_before, params.not_after) = (date_time_ymd(2001, 1, 1), date_time_ymd(2002, 1, 1));
        }

        let cert = params.signed_by(&key, &self.0).unwrap();
        std::fs::create_dir_all(dir).unwrap();
        for (name, text) in [("ca.pem", trusted.0.pem()), ("cert.pem", cert.pem()), ("key.pem", key.serialize_pem())] {
            std::fs::write(dir.join(name), text).unwrap();
        }
        dir.to_owned()
    }
}

const VALID: CertSpec<'static> = CertSpec { name: "127.0.0.1", expired: false };

/// Returns the daemon or client TLS flags for a certificate directory.
fn tls_flags(dir: &Path) -> Vec<String> {
    let file = |flag: &str, name: &str| format!("{flag}={}", dir.join(name).display());
    vec![
        "--tlsverify".into(),
        file("--tlscacert", "ca.pem"),
        file("--tlscert", "cert.pem"),
        file("--tlskey", "key.pem"),
    ]
}

/// Runs `orca` in the node's network namespace, where the daemon's port is reachable.
fn orca(node: &Node, env: &[(&str, &str)], args: &[&str]) -> (Option<i32>, String) {
    let mut command = node.host_command(orca_binary());
    command.env_remove("ORCA_HOST").env("ORCA_CONFIG", node.files().join("config")).args(args).stdin(Stdio::null());
    command.envs(env.iter().copied());
    let output = command.output().unwrap();
    (output.status.code(), String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned())
}

#[test]
fn tcp_listener_requires_mutual_tls() {
    let mut node = Node::prepare(&[]);
    let ca = TestCa::new("own");
    let other = TestCa::new("other");
    let files = node.files();
    let dir = |name: &str| files.join(name);
    let server = ca.issue(&dir("server"), &ca, VALID);
    let client = ca.issue(&dir("client"), &ca, VALID);
    let listen = ["-H".to_owned(), "tcp://127.0.0.1:2376".to_owned()];
    let args: Vec<String> = listen.into_iter().chain(tls_flags(&server)).collect();
    node.add_args(&args.iter().map(String::as_str).collect::<Vec<_>>());
    node.start_daemon();
    let node = node.with_busybox();

    // Configure the client through Docker's environment variables, and through Orca's.
    let path = client.to_str().unwrap();
    for name in ["DOCKER", "ORCA"] {
        let host = format!("{name}_HOST");
        let verify = format!("{name}_TLS_VERIFY");
        let certs = format!("{name}_CERT_PATH");
        let env = [(host.as_str(), "tcp://127.0.0.1:2376"), (&verify, "1"), (&certs, path)];
        let (code, text) = orca(&node, &env, &["run", "--rm", "busybox", "echo", "over-tls"]);
        assert_eq!(code, Some(0), "{name}: {text}");
        assert_eq!(text, "over-tls\norca: using the daemon at tcp://127.0.0.1:2376\n", "{name}");
    }
    // The audit log records the common name of the client certificate.
    let env = [("ORCA_HOST", "tcp://127.0.0.1:2376"), ("ORCA_TLS_VERIFY", "1"), ("ORCA_CERT_PATH", path)];
    let note = node.file("note", "x");
    let (code, text) = orca(&node, &env, &["config", "create", "note", note.to_str().unwrap()]);
    assert_eq!(code, Some(0), "{text}");
    assert_eq!(node.ok(&["system", "audit", "--filter", "name=note", "--format", "{{.By}}"]), "ci\n");
    // Configure the client through flags.
    let by_flags = |dir: &Path, host: &str| {
        let flags = tls_flags(dir);
        let mut args: Vec<&str> = flags.iter().map(String::as_str).collect();
        args.extend(["-H", host, "ps", "-q"]);
        orca(&node, &[], &args)
    };
    assert_eq!(by_flags(&client, "tcp://127.0.0.1").0, Some(0));
    // Configure the client through a context, which can be exported and imported.
    let endpoint = format!("host=tcp://127.0.0.1:2376,ca={path}/ca.pem,cert={path}/cert.pem,key={path}/key.pem");
    let ok = |args: &[&str]| {
        let (code, text) = orca(&node, &[], args);
        assert_eq!(code, Some(0), "{args:?}: {text}");
        text
    };
    ok(&["context", "create", "far", "--docker", &endpoint]);
    let file = node.files().join("far.tar");
    let (code, text) = orca(&node, &[], &["context", "export", "far"]);
    assert_eq!(code, Some(1), "{text}");
    assert!(text.contains("contains a private key"), "{text}");
    ok(&["context", "export", "far", file.to_str().unwrap()]);
    ok(&["context", "rm", "far"]);
    ok(&["context", "import", "again", file.to_str().unwrap()]);
    let listed = Command::new("tar").arg("-tf").arg(&file).output().unwrap();
    let listed = String::from_utf8_lossy(&listed.stdout).into_owned();
    assert_eq!(listed, "meta.json\ntls/docker/ca.pem\ntls/docker/cert.pem\ntls/docker/key.pem\n");
    assert!(ok(&["context", "inspect", "again"]).contains("key.pem"));
    let printed = ok(&["--context", "again", "run", "--rm", "-i", "busybox", "echo", "by-context"]);
    assert_eq!(printed, "by-context\norca: using the context again (tcp://127.0.0.1:2376)\n");
    for path in [&file, &node.files().join("config/contexts/again.json")] {
        let mode = std::os::unix::fs::PermissionsExt::mode(&std::fs::metadata(path).unwrap().permissions());
        assert_eq!(mode & 0o077, 0, "{path:?} contains a key, so it must be private");
    }

    // Users can connect to a listener that has the operator's certificate, but are not admins.
    node.ok(&["user", "create", "ann", "--role=viewer", "-o", "ann"]);
    ok(&["context", "import", "ann", dir("ann").to_str().unwrap()]);
    ok(&["--context", "ann", "ps"]);
    assert_eq!(orca(&node, &[], &["--context", "ann", "volume", "create"]).0, Some(1));
    ok(&["--context", "again", "user", "revoke", "ann"]);

    // Each kind of failure has its own error message.
    let assert_rejected = |dir: &Path, host: &str, expected: &str| {
        let (code, text) = by_flags(dir, host);
        assert!(code == Some(1), "{expected}: {code:?} {text}");
        assert!(text.contains(expected), "{expected}: {code:?} {text}");
        assert!(text.contains("127.0.0"), "{expected}: {code:?} {text}");
    };
    let address = "tcp://127.0.0.1:2376";
    assert_rejected(&ca.issue(&dir("distrusting"), &other, VALID), address, "was not issued by the trusted CA");
    assert_rejected(&other.issue(&dir("stranger"), &ca, VALID), address, "does not trust this client's certificate");
    let expired_cert = CertSpec { expired: true, ..VALID };
    assert_rejected(&ca.issue(&dir("late"), &ca, expired_cert), address, "this client's certificate has expired");
    assert_rejected(&client, "tcp://127.0.0.2:2376", "onnection refused");
    let (code, text) = orca(&node, &[("ORCA_HOST", address)], &["ps"]);
    assert!(code == Some(1), "{text}");
    assert!(text.contains("TLS certificates are required"), "{text}");
    let (_, text) = orca(&node, &[], &["context", "create", "bare", "--docker", "host=tcp://127.0.0.1:2376"]);
    assert!(text.contains("specify ca=FILE"), "{text}");

    // A client without TLS gets no response and does not affect other clients.
    let plain = node.host_command("curl").args(["-s", "--max-time", "5", "http://127.0.0.1:2376/"]).output().unwrap();
    assert!(!plain.status.success());
    assert!(plain.stdout.is_empty());
    assert_eq!(by_flags(&client, "tcp://127.0.0.1").0, Some(0));
}

#[test]
fn invalid_daemon_certificate_is_rejected() {
    let mut node = Node::prepare(&[]);
    let ca = TestCa::new("own");
    let files = node.files();
    let dir = |name: &str| files.join(name);
    let client = ca.issue(&dir("client"), &ca, VALID);
    node.add_args(&["-H", "tcp://127.0.0.1:2376"]);
    node.add_args(&tls_flags(&dir("server")).iter().map(String::as_str).collect::<Vec<_>>());

    for (server, expected) in [
        (CertSpec { expired: true, ..VALID }, "the daemon's certificate has expired"),
        (CertSpec { name: "elsewhere.test", ..VALID }, "is for another name"),
    ] {
        ca.issue(&dir("server"), &ca, server);
        node.start_daemon();

        let certs = [
            ("ORCA_TLS_VERIFY", "1"),
            ("ORCA_CERT_PATH", client.to_str().unwrap()),
            ("ORCA_HOST", "tcp://127.0.0.1:2376"),
        ];

        let (code, text) = orca(&node, &certs, &["ps"]);
        assert!(code == Some(1), "{expected}: {text}");
        assert!(text.contains(expected), "{expected}: {text}");
        node.reset();
    }

    // The daemon does not listen on TCP without certificates.
    for (args, expected) in [
        (&["-H", "tcp://127.0.0.1:2376"][..], "anyone who can reach the port would have root access"),
        (&["-H", "unix:///x.sock"], "orca.sock in --run-dir"),
        (&["-H", "tcp://127.0.0.1:2376", "--tlsverify", "--tlscacert", "/nonexistent.pem"], "/nonexistent.pem"),
    ] {
        let mut daemon = node.host_command(orca_binary());
        daemon.arg("daemon").args(args).arg("--data-dir").arg(node.data_dir()).arg("--run-dir").arg(node.run_dir());
        let output = daemon.output().unwrap();
        let text = String::from_utf8_lossy(&output.stderr);
        assert!(!output.status.success(), "{args:?}: {text}");
        assert!(text.contains(expected), "{args:?}: {text}");
    }
}
