//! The built-in `orca/demo` image, whose root filesystem contains only the `orca` binary. It lets users run a first
//! application without a registry.

use std::fs::File;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use image::Store;
use image::builtin::import_static_binary;
use image::manifest::RunConfig;

use crate::error::{Error, Result, failed};

const NAME: &str = "orca/demo";
/// Increment this when the configuration below changes, so that an image created by an older daemon is rebuilt.
const REVISION: u32 = 1;

/// Imports the demo image into the store unless it is already there.
pub fn ensure(store: &Store, program: &Path) -> Result<()> {
    let action = "import the orca/demo image";
    let name = NAME.parse().map_err(failed::<image::Error>(action))?;
    let file = File::open(program).map_err(|source| Error::File { action: "open", path: program.into(), source })?;
    let metadata = file.metadata().map_err(|source| Error::File { action: "read", path: program.into(), source })?;
    let marker = format!("{REVISION}-{}-{}-{}", metadata.size(), metadata.mtime(), metadata.mtime_nsec());
    let config = RunConfig {
        entrypoint: Some(vec!["/orca".into(), "demo".into()]),
        cmd: Some(vec!["whoami".into()]),
        ..RunConfig::default()
    };
    let now = agent::clock::wall().0 / 1_000_000_000;
    import_static_binary(store, &name, file, metadata.size(), config, &marker, now).map(drop).map_err(failed(action))
}
