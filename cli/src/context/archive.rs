//! Export and import of contexts, for moving them between machines. The format is Docker's: a tar archive with
//! `meta.json`.

use std::io::Write;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use serde_json::{Value as Json, json};

use super::store::{Context, FILE_MAX, Tls};
use crate::error::{Error, Result};

/// Exports a context as a tar archive. One with a private key needs an explicit `file`.
pub fn export(context: &Context, file: Option<PathBuf>) -> Result<()> {
    if file.is_none() && context.tls.is_some() {
        return Err(Error::Precondition(format!(
            "the context {0} contains a private key, which a build or a commit could pick up from this directory; \
             name the file: `orca context export {0} ~/{0}.dockercontext`",
            context.name
        )));
    }

    let path = file.unwrap_or_else(|| format!("{}.dockercontext", context.name).into());
    let error = |source| Error::File { action: "write", path: path.clone(), source };
    let bytes = pack(context).map_err(error)?;
    if path == Path::new("-") {
        if crate::output::terminal::stdout_is_terminal() {
            return Err(Error::Unsupported {
                what: "exporting a context to a terminal".into(),
                instead: "the archive may contain a private key; specify a file or redirect standard output".into(),
            });
        }
        return std::io::stdout().write_all(&bytes).map_err(error);
    }

    // Create the file with mode 0600, because the archive may contain a private key.
    let mut options = std::fs::OpenOptions::new();
    let mut out = options.write(true).create_new(true).mode(0o600).open(&path).map_err(error)?;
    out.write_all(&bytes).map_err(error)?;
    eprintln!("Written file {:?}", path.display().to_string());
    Ok(())
}

/// Writes a user's bundle into `dir`: the files that `DOCKER_CERT_PATH` needs, and the context as an archive.
pub fn write_bundle(context: &Context, dir: &Path) -> std::io::Result<()> {
    let write = |name: &str, bytes: &[u8]| {
        std::fs::File::options().write(true).create_new(true).mode(0o600).open(dir.join(name))?.write_all(bytes)
    };
    let texts = context.tls.iter().flat_map(|tls| [&tls.ca, &tls.cert, &tls.key]);
    TLS_FILES.into_iter().zip(texts).try_for_each(|(name, text)| write(name, text.as_bytes()))?;
    write(BUNDLE_ARCHIVE, &pack(context)?)
}

fn pack(context: &Context) -> std::io::Result<Vec<u8>> {
    let meta = json!({
        "Name": context.name,
        "Metadata": { "Description": context.description },
        "Endpoints": { "docker": { "Host": context.host, "SkipTLSVerify": false } },
    });

    let text = meta.to_string();
    let mut header = tar::Header::new_ustar();
    header.set_size(text.len() as u64);
    header.set_mode(0o644);
    let mut archive = tar::Builder::new(Vec::new());
    archive.append_data(&mut header, "meta.json", text.as_bytes())?;

    if let Some(tls) = &context.tls {
        for (name, text) in TLS_FILES.iter().zip([&tls.ca, &tls.cert, &tls.key]) {
            let mut header = tar::Header::new_ustar();
            header.set_size(text.len() as u64);
            header.set_mode(0o600);
            archive.append_data(&mut header, format!("{TLS_DIR}{name}"), text.as_bytes())?;
        }
    }
    archive.into_inner()
}

/// Imports a context from a tar archive, or from the directory of a user's bundle.
pub fn import(name: &str, file: &Path) -> Result<Context> {
    let in_bundle = file.join(BUNDLE_ARCHIVE);
    let file = if file.is_dir() { in_bundle.as_path() } else { file };
    let error = |source| Error::File { action: "read", path: file.into(), source };
    let bytes = match file == Path::new("-") {
        true => model::input::read(std::io::stdin(), FILE_MAX).map_err(error)?,
        false => std::fs::File::open(file).and_then(|file| model::input::read(file, FILE_MAX)).map_err(error)?,
    };

    let invalid =
        |reason: &str| Error::Flag { flag: "the file", value: file.display().to_string(), reason: reason.into() };
    let ArchiveContents { meta, tls } = unpack(&bytes).map_err(error)?;
    let meta =
        meta.ok_or_else(|| invalid("the archive has no meta.json: expected a file created by `context export`"))?;
    let text = |path: &str| meta.pointer(path).and_then(Json::as_str).unwrap_or_default().to_owned();
    let host = text("/Endpoints/docker/Host");
    let is_tcp = matches!(api::client::Endpoint::parse(&host)?, api::client::Endpoint::Tcp { .. });
    let tls = match tls {
        [Some(ca), Some(cert), Some(key)] => Some(Tls { ca, cert, key }),
        [None, None, None] => None,
        _ => return Err(invalid("the archive must contain all of ca.pem, cert.pem and key.pem, or none")),
    };

    match &tls {
        None if is_tcp => return Err(invalid("the context has a tcp:// address but no certificates")),
        Some(_) if !is_tcp => return Err(invalid("the archive has certificates, which are for tcp:// only")),
        Some(tls) => drop(api::tls::Identity::from(tls.clone()).client()?),
        None => {}
    }
    Ok(Context { description: text("/Metadata/Description"), tls, ..Context::new(name, &host) })
}

/// The name of the context archive in a user's bundle.
const BUNDLE_ARCHIVE: &str = "context.tar";

/// The directory and file names of the TLS material in Docker's context archives.
const TLS_DIR: &str = "tls/docker/";

const TLS_FILES: [&str; 3] = ["ca.pem", "cert.pem", "key.pem"];

#[derive(Default)]
struct ArchiveContents {
    meta: Option<Json>,
    tls: [Option<String>; 3],
}

fn unpack(bytes: &[u8]) -> std::io::Result<ArchiveContents> {
    let mut archive = tar::Archive::new(bytes);
    let mut packed = ArchiveContents::default();
    for entry in archive.entries()? {
        let entry = entry?;
        let path = String::from_utf8_lossy(&entry.path_bytes()).trim_start_matches("./").to_owned();
        if path == "meta.json" {
            packed.meta = Some(serde_json::from_str(&model::text::read(entry)?)?);
        } else if let Some(name) = path.strip_prefix(TLS_DIR).filter(|name| !name.is_empty()) {
            let index = TLS_FILES.iter().position(|own| *own == name);
            let index =
                index.ok_or_else(|| std::io::Error::other(format!("unexpected file {path} in the context archive")))?;
            packed.tls[index] = Some(model::text::read(entry)?);
        }
    }
    Ok(packed)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn export_and_import_round_trip() {
        let generated = rcgen::generate_simple_self_signed(["far".to_owned()]).unwrap();
        let tls =
            Tls { ca: generated.cert.pem(), cert: generated.cert.pem(), key: generated.signing_key.serialize_pem() };
        let no_key = Tls { key: "no key".into(), ..tls.clone() };
        let tcp = Context { tls: Some(tls), ..Context::new("far", "tcp://far:2376") };
        let context = Context { description: "the far one".into(), ..Context::new("far", "ssh://ann@far:2222") };
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("a.tar");
        std::fs::write(&path, pack(&context).unwrap()).unwrap();
        assert_eq!(import("near", &path).unwrap(), Context { name: "near".into(), ..context });

        std::fs::write(&path, pack(&tcp).unwrap()).unwrap();
        assert_eq!(import("near", &path).unwrap(), Context { name: "near".into(), ..tcp.clone() });
        std::fs::write(&path, pack(&Context { tls: Some(no_key), ..tcp.clone() }).unwrap()).unwrap();
        assert!(import("near", &path).is_err(), "invalid private key");

        std::fs::write(&path, pack(&Context { tls: None, ..tcp }).unwrap()).unwrap();
        assert!(import("near", &path).is_err(), "tcp without certificates");
        std::fs::write(&path, [0; 4096]).unwrap();
        assert!(import("near", &path).is_err());

        std::fs::write(&path, "no tar").unwrap();
        assert!(import("near", &path).is_err());
    }
}
