//! The command `spec`.

use std::fs::File;
use std::io::Write;
use std::path::Path;

use oci_spec::runtime::Spec;
use rustix::process::{getegid, geteuid};
use serde_json::json;

use crate::error::{Error, Result};

/// Writes a `config.json` that runs a shell in the directory `rootfs`. It never replaces a file.
pub fn write(bundle: &Path, rootless: bool) -> Result<()> {
    let path = bundle.join("config.json");
    let spec = if rootless { Spec::rootless(geteuid().as_raw(), getegid().as_raw()) } else { Spec::default() };
    let mut config = serde_json::to_value(spec).map_err(Error::io("encode", &path))?;

    // The library's default has inheritable capabilities (CVE-2022-29162).
    let granted = ["CAP_AUDIT_WRITE", "CAP_KILL", "CAP_NET_BIND_SERVICE"];
    config["process"]["capabilities"] = json!({"bounding": granted, "effective": granted, "permitted": granted});
    config["process"]["terminal"] = json!(true);
    config["hostname"] = json!("orca");
    if !rootless {
        config["linux"]["resources"]["devices"] = json!([{"allow": false, "access": "rwm"}]);
    }

    let mut file = File::create_new(&path).map_err(Error::io("create", &path))?;
    file.write_all(format!("{config:#}\n").as_bytes()).map_err(Error::io("write", &path))
}
