//! Compresses the bundle in `web/dist`, and generates the table that embeds it. Without a bundle, the table is empty.

use std::error::Error;
use std::fs::{self, File};
use std::io;
use std::path::{Path, PathBuf};
use std::time::UNIX_EPOCH;

use flate2::Compression;
use flate2::write::GzEncoder;

const BUNDLE: &str = "web/dist";

fn main() -> Result<(), Box<dyn Error>> {
    let bundle = Path::new(BUNDLE);
    let out = PathBuf::from(std::env::var("OUT_DIR")?);
    // Cargo runs this script again if a watched path is missing, or is newer than the start of the last run.
    if fs::create_dir(bundle).is_ok() {
        File::open(bundle)?.set_modified(UNIX_EPOCH)?;
    }

    println!("cargo::rerun-if-changed={}", if bundle.is_dir() { BUNDLE } else { "build.rs" });
    let paths = if bundle.join("index.html").is_file() { files(bundle)? } else { Vec::new() };
    let mut table = String::new();
    for (index, path) in paths.iter().enumerate() {
        let mut encoder = GzEncoder::new(File::create(out.join(format!("{index}.gz")))?, Compression::best());
        io::copy(&mut File::open(path)?, &mut encoder)?;
        encoder.finish()?;
        table += &format!("({:?}, include_bytes!(\"{index}.gz\")),\n", path.strip_prefix(bundle)?);
    }
    Ok(fs::write(out.join("bundle.rs"), format!("&[\n{table}]\n"))?)
}

/// Returns the files below `directory`, sorted so that builds are reproducible.
fn files(directory: &Path) -> io::Result<Vec<PathBuf>> {
    let mut found = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        found.extend(if path.is_dir() { files(&path)? } else { vec![path] });
    }
    found.sort();
    Ok(found)
}
