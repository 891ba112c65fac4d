//! The built-in `orca/demo` image, whose root filesystem contains only the `orca` binary. It lets users run a first
//! application without a registry.

use std::fs::File;
use std::io::{self, Read, Seek};
use std::path::Path;

use image::Store;
use image::builtin::import_static_binary;
use oci::manifest::RunConfig;
use oci::{Digest, Hasher};

use crate::error::{Error, Result, failed};

const NAME: &str = "orca/demo";
/// Increment this when the configuration below changes, so that an image created by an older daemon is rebuilt.
const REVISION: u32 = 1;

/// Imports the demo image into the store unless it is already there.
pub fn ensure(store: &Store, program: &Path) -> Result<()> {
    let action = "import the orca/demo image";
    let name = NAME.parse().map_err(failed::<oci::Error>(action))?;
    let mut file =
        File::open(program).map_err(|source| Error::File { action: "open", path: program.into(), source })?;

    // The modification time cannot identify the binary, because `program` is a copy that each daemon makes.
    let (digest, size) =
        hash_and_rewind(&mut file).map_err(|source| Error::File { action: "read", path: program.into(), source })?;
    let marker = format!("{REVISION}-{}", digest.hex());
    let config = RunConfig {
        entrypoint: Some(vec!["/orca".into(), "demo".into()]),
        cmd: Some(vec!["whoami".into()]),
        ..RunConfig::default()
    };

    let now = agent::clock::wall().0 / 1_000_000_000;
    import_static_binary(store, &name, file, size, config, &marker, now).map(drop).map_err(failed(action))
}

/// Returns the digest and the size in bytes of `file`.
fn hash_and_rewind(file: &mut File) -> io::Result<(Digest, u64)> {
    let mut hasher = Hasher::new();
    let mut buffer = vec![0; 64 << 10];
    while let count @ 1.. = file.read(&mut buffer)? {
        hasher.update(&buffer[..count]);
    }
    let size = file.stream_position()?;
    file.rewind()?;
    Ok((hasher.finish(), size))
}
