//! The plan file, which holds a human-readable plan and the encrypted plan for the managers.

use std::io::Read;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};

use super::images::{Meant, Missing};
use super::{Planned, show};
use crate::error::{Error, Result};

/// The file format version that this binary writes.
const FORMAT: u64 = 1;
/// Maximum size of a plan file, in bytes. It must fit a base64-encoded API message and the human-readable plan.
const FILE_MAX: u64 = 128 << 20;

/// The parts of a plan file that `orca apply` needs.
#[derive(Debug, PartialEq, Eq)]
pub struct Saved {
    /// The plan as encrypted by the managers.
    pub sealed: Vec<u8>,
    /// The image IDs that the image names resolved to at planning time. Empty in files from older versions.
    pub meant: Meant,
}

/// Writes a plan file.
pub fn write(path: &Path, planned: &Planned, images: &[Missing], meant: &Meant) -> Result<()> {
    let document = json!({
        "orcaPlan": FORMAT,
        "plan": show::json(planned, images, &[]),
        "imageIds": meant,
        "sealed": STANDARD.encode(&planned.reply.saved),
    });
    let text = format!("{document:#}\n");
    std::fs::write(path, text).map_err(|source| Error::File { action: "write", path: path.into(), source })
}

/// Reads a plan file.
///
/// # Errors
/// Fails if the file cannot be read, is not a plan, has another format version, or is corrupt.
pub fn read(path: &Path) -> Result<Saved> {
    let error = |source| Error::File { action: "read", path: path.into(), source };
    let mut text = String::new();
    std::fs::File::open(path).and_then(|file| file.take(FILE_MAX).read_to_string(&mut text)).map_err(error)?;
    let no_plan = |reason: &str| error(std::io::Error::other(format!("{reason}: create one with `orca plan -o FILE`")));
    let document: Value = serde_json::from_str(&text).map_err(|_| no_plan("not a plan file"))?;
    match document["orcaPlan"].as_u64() {
        Some(FORMAT) => {}
        Some(other) => {
            return Err(no_plan(&format!("unsupported plan format {other} (this version reads format {FORMAT})")));
        }
        None => return Err(no_plan("not a plan file")),
    }
    let sealed = document["sealed"].as_str().and_then(|text| STANDARD.decode(text).ok());
    let meant = serde_json::from_value::<Option<Meant>>(document["imageIds"].clone());
    match (sealed.filter(|sealed| !sealed.is_empty()), meant) {
        (Some(sealed), Ok(meant)) => Ok(Saved { sealed, meant: meant.unwrap_or_default() }),
        _ => Err(no_plan("the plan file is corrupt")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::control::PlanReply;

    #[test]
    fn what_is_sealed_comes_back_and_other_files_are_refused() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("plan");
        let reply = PlanReply { saved: vec![1, 2, 255], ..PlanReply::default() };
        let meant = Meant::from([("node".to_owned(), [("web".to_owned(), "sha256:1".to_owned())].into())]);
        write(&path, &Planned { name: "shop".into(), reply, nodes: Vec::new() }, &[], &meant).unwrap();
        assert_eq!(read(&path).unwrap(), Saved { sealed: vec![1, 2, 255], meant });
        std::fs::write(&path, "{\"orcaPlan\":1,\"sealed\":\"AQ==\"}").unwrap();
        assert_eq!(read(&path).unwrap(), Saved { sealed: vec![1], meant: Meant::new() }, "file from an older version");
        for (text, reason) in [
            ("", "not a plan file"),
            ("{}", "not a plan file"),
            ("{\"orcaPlan\":2}", "format 2"),
            ("{\"orcaPlan\":1,\"sealed\":\"?\"}", "the plan file is corrupt"),
            ("{\"orcaPlan\":1,\"sealed\":\"AQ==\",\"imageIds\":1}", "the plan file is corrupt"),
        ] {
            std::fs::write(&path, text).unwrap();
            assert!(read(&path).unwrap_err().to_string().contains(reason), "{text}");
        }
    }
}
