//! Finds plugins in Docker's directories. All functions block.
//!
//! Source: `LocalRegistry` in moby's plugins package.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileTypeExt;
use std::path::{Path, PathBuf};

use http_client::tls::{ClientIdentity, Trust, client_config};
use http_client::{Proxies, WebClient};
use serde_json::Value;
use sys::tls::{parse_certificates, read_pem, system_certificates};

use super::protocol::{Endpoint, field, text};

/// The directory in which plugins create their sockets.
pub const SOCKET_DIR: &str = "/run/docker/plugins";
const SPEC_DIRS: [&str; 2] = ["/etc/docker/plugins", "/usr/lib/docker/plugins"];

/// Returns the directories to search, in order.
pub fn directories() -> Vec<PathBuf> {
    match std::env::var_os("ORCA_PLUGIN_PATH") {
        Some(list) => std::env::split_paths(&list).collect(),
        None => [SOCKET_DIR].into_iter().chain(SPEC_DIRS).map(PathBuf::from).collect(),
    }
}

/// Returns the socket or specification file of each plugin, by name.
pub fn scan(directories: &[PathBuf]) -> BTreeMap<String, PathBuf> {
    let mut found = BTreeMap::new();
    for dir in directories {
        for entry in fs::read_dir(dir).into_iter().flatten().flatten() {
            let path = entry.path();
            let name = if path.is_dir() { path.file_name() } else { path.file_stem() };
            if let Ok(Some(name)) = model::parse_volume_driver(&name.unwrap_or_default().to_string_lossy())
                && let Some(file) = find_in(dir, &name)
            {
                found.entry(name).or_insert(file);
            }
        }
    }
    found
}

fn find_in(dir: &Path, name: &str) -> Option<PathBuf> {
    let files = ["sock", "spec", "json"].map(|extension| format!("{name}.{extension}"));
    let mut paths = files.into_iter().flat_map(|file| [dir.join(&file), dir.join(name).join(&file)]);
    paths.find(|path| fs::metadata(path).is_ok_and(|it| it.is_file() || it.file_type().is_socket()))
}

/// Reads the address and the TLS settings in a file that [`scan`] has found.
pub fn endpoint(file: &Path) -> Result<Endpoint, String> {
    let read = || fs::File::open(file).and_then(model::text::read).map_err(|error| error.to_string());
    match file.extension().and_then(|extension| extension.to_str()) {
        Some("spec") => parse_address(read()?.trim(), &serde_json::json!({})),
        Some("json") => {
            let document: Value = serde_json::from_str(&read()?).map_err(|error| error.to_string())?;
            parse_address(text(&document, "Addr"), field(&document, "TLSConfig"))
        }
        _ => Ok(Endpoint::Unix(file.to_owned())),
    }
}

fn parse_address(address: &str, tls: &Value) -> Result<Endpoint, String> {
    let (scheme, rest) = address.split_once("://").unwrap_or_default();
    let (scheme, client) = match scheme {
        "unix" => return Ok(Endpoint::Unix(rest.into())),
        "tcp" | "http" => ("http", WebClient::plain().map_err(|error| error.to_string())?),
        "https" => ("https", tls_client(tls).map_err(|error| error.to_string())?),
        _ => return Err("the address must start with unix://, tcp://, http:// or https://".into()),
    };

    let host = rest.split('/').next().unwrap_or_default();
    Ok(Endpoint::Web { origin: format!("{scheme}://{host}"), client: Box::new(client) })
}

fn tls_client(settings: &Value) -> std::io::Result<WebClient> {
    let skips_verification = field(settings, "InsecureSkipVerify").as_bool() == Some(true);
    let trust = match text(settings, "CAFile") {
        _ if settings.is_null() => Trust::Certificates(system_certificates()),
        // As in Docker, settings without a CA turn verification off.
        file if file.is_empty() || skips_verification => Trust::Anyone,
        file => Trust::Certificates(parse_certificates(&read_pem(Path::new(file))?)),
    };
    let identities = match text(settings, "CertFile") {
        "" => Vec::new(),
        file => vec![ClientIdentity::read(Path::new(file), Path::new(text(settings, "KeyFile")))?],
    };

    let config = client_config(trust, identities).map_err(std::io::Error::other)?;
    Ok(WebClient::with_tls(config, Proxies::default()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn first_directory_wins_and_invalid_names_are_skipped() {
        let root = tempfile::tempdir().unwrap();
        let path = |name: &str| root.path().join(name);
        for name in ["a/one/one.json", "b/one.spec", "b/two.json", "b/two.spec", "b/local.spec", "b/id/other.spec"] {
            fs::create_dir_all(path(name).parent().unwrap()).unwrap();
            fs::write(path(name), "unix:///run/two.sock\n").unwrap();
        }

        let found = scan(&["missing", "a", "b"].map(path));

        assert!(endpoint(&found["one"]).is_err());
        assert!(matches!(endpoint(&found["two"]), Ok(Endpoint::Unix(socket)) if socket == Path::new("/run/two.sock")));
        assert_eq!(Vec::from_iter(found.into_values()), ["a/one/one.json", "b/two.spec"].map(path));
    }
}
