//! The destination of a build result (`--output`).

use std::collections::BTreeMap;
use std::io::{BufRead, Write};
use std::path::{Path, PathBuf};

use api::chunks::{Chunk, ChunkReader};
use api::image::BuildExport;
use build_client::{OutputOptions, flag};
use image_io::tree::{ExtractOptions, OnConflict, Owner, extract, local};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::error::{Error, Result};
use crate::opts::{ValueError, invalid};

/// The number of chunks that can be queued for writing.
const QUEUE_CAPACITY: usize = 8;

/// The destination of a build result.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Output {
    /// Stores the image on the node, under the names given by `--tag`.
    #[default]
    Image,
    /// Extracts the image's files into a directory.
    Local(PathBuf),
    /// Writes the image's files as a tar archive. `-` means standard output.
    Tar(PathBuf),
    /// Writes the image as an archive that is valid in both OCI layout and Docker format.
    Archive(PathBuf),
    /// Writes the content of that archive into a directory.
    Layout(PathBuf),
    /// Discards the result and keeps only the build cache.
    CacheOnly,
}

/// One output of a build.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Export {
    pub output: Output,
    pub options: OutputOptions,
}

/// Parses `type=TYPE,KEY=VALUE,…` into the type and the other options.
pub fn parse_typed(text: &str) -> Result<(String, BTreeMap<String, String>), ValueError> {
    let mut attrs = BTreeMap::new();
    for field in model::csv::fields(text).map_err(|error| error.to_string())? {
        let (key, value) =
            field.split_once('=').ok_or_else(|| format!("invalid field {field:?}: expected KEY=VALUE"))?;
        attrs.insert(key.trim().to_ascii_lowercase(), value.to_owned());
    }
    Ok((attrs.remove("type").ok_or("type=TYPE is required")?, attrs))
}

impl Export {
    /// Returns the output that stores the image on the node, and optionally pushes it.
    pub fn image(push: bool) -> Export {
        Export { output: Output::Image, options: OutputOptions { push, ..OutputOptions::default() } }
    }

    /// Combines the values of `--output`, `--push` and `--load`. The result is never empty.
    pub fn from_flags(texts: &[String], push: bool, load: bool) -> Result<Vec<Export>> {
        let parse = |text: &String| Export::parse(text).map_err(invalid("--output", text));
        let mut all = texts.iter().filter(|text| !text.is_empty()).map(parse).collect::<Result<Vec<_>>>()?;
        if all.iter().filter(|export| export.output.is_stdout()).count() > 1 {
            return Err(Error::Usage("only one --output can go to standard output: add dest=PATH".into()));
        }

        let has_image = all.iter().any(|export| export.output == Output::Image);
        if !has_image && (push || load || all.is_empty()) {
            all.push(Export::default());
        }
        for export in all.iter_mut().filter(|export| export.output == Output::Image) {
            export.options.push |= push;
        }
        Ok(all)
    }

    /// Parses an `--output` value such as `type=local,dest=DIR`, `DIR` or `-`.
    fn parse(text: &str) -> Result<Export, ValueError> {
        if !text.starts_with("type=") && !text.contains(',') {
            let output = if text == "-" { Output::Tar(text.into()) } else { Output::Local(text.into()) };
            return Ok(Export { output, ..Export::default() });
        }

        let (kind, attrs) = parse_typed(text)?;
        let dest = attrs.get("dest").map(String::as_str).filter(|dest| !dest.is_empty());
        let file = PathBuf::from(dest.unwrap_or("-"));
        let directory = dest.filter(|dest| *dest != "-").map(PathBuf::from);
        let directory = directory.ok_or_else(|| format!("type={kind} needs dest=DIRECTORY"));
        let is_unpacked = flag(&attrs, "tar").map_err(|error| error.to_string())? == Some(false);

        let output = match kind.as_str() {
            "local" => Output::Local(directory?),
            "tar" => Output::Tar(file),
            "oci" | "docker" if is_unpacked => Output::Layout(directory?),
            "docker" if dest.is_none() => Output::Image,
            "oci" | "docker" => Output::Archive(file),
            "image" | "registry" => Output::Image,
            "cacheonly" => Output::CacheOnly,
            _ => return Err("the type must be local, tar, oci, docker, image, registry or cacheonly".into()),
        };

        let mut options = OutputOptions::parse(&attrs).map_err(|error| error.to_string())?;
        options.push = kind == "registry" || (options.push && output == Output::Image);
        Ok(Export { output, options })
    }
}

impl Output {
    /// Returns the export format to request from the daemon.
    pub fn export_format(&self) -> BuildExport {
        match self {
            Output::Image => BuildExport::Image,
            Output::Local(_) | Output::Tar(_) => BuildExport::Files,
            Output::Archive(_) | Output::Layout(_) => BuildExport::Archive,
            Output::CacheOnly => BuildExport::None,
        }
    }

    /// Returns whether the result is written to standard output.
    pub fn is_stdout(&self) -> bool {
        matches!(self, Output::Tar(path) | Output::Archive(path) if path == Path::new("-"))
    }
}

/// Receives the build result from the daemon in chunks and writes it to the `--output` destination.
#[derive(Debug)]
pub struct Sink {
    chunks: Option<mpsc::Sender<Chunk>>,
    work: Option<JoinHandle<Result<()>>>,
}

impl Sink {
    /// Opens the destination. Call this before the build starts, so that an unwritable path is reported early.
    pub fn open(output: &Output) -> Result<Sink> {
        let (sender, chunks) = mpsc::channel(QUEUE_CAPACITY);
        let work = match output {
            Output::Image | Output::CacheOnly => {
                return Ok(Sink { chunks: None, work: None });
            }
            Output::Local(dir) | Output::Layout(dir) => {
                let failed = |source| Error::File { action: "create", path: dir.clone(), source };
                std::fs::create_dir_all(dir).map_err(failed)?;
                let root = local::Directory::open(dir).map_err(|error| Error::Files(error.to_string()))?;
                tokio::task::spawn_blocking(move || {
                    let options = ExtractOptions {
                        owner: Owner::Caller,
                        on_conflict: OnConflict::Replace,
                        rename: None,
                        keep_directories: false,
                    };

                    let mut chunks = ChunkReader::new(chunks);
                    // If no data arrives, the build has failed, and its error is more useful than the extraction's.
                    if chunks.fill_buf().is_ok_and(|data| data.is_empty()) {
                        return Ok(());
                    }
                    extract(chunks, &root, b"", options).map(drop).map_err(|error| Error::Files(error.to_string()))
                })
            }
            Output::Tar(path) | Output::Archive(path) => write_file(path, chunks)?,
        };
        Ok(Sink { chunks: Some(sender), work: Some(work) })
    }

    /// Queues a chunk for writing.
    pub async fn write(&mut self, bytes: Vec<u8>) -> Result<()> {
        if let Some(chunks) = &self.chunks
            && chunks.send(Ok(bytes)).await.is_err()
        {
            return self.finish().await;
        }
        Ok(())
    }

    /// Waits until all chunks have been written.
    pub async fn finish(&mut self) -> Result<()> {
        self.chunks = None;
        match self.work.take() {
            Some(work) => work.await.unwrap_or_else(|_| Err(Error::Files("failed to write the build output".into()))),
            None => Ok(()),
        }
    }
}

fn write_file(path: &Path, mut chunks: mpsc::Receiver<Chunk>) -> Result<JoinHandle<Result<()>>> {
    let failed = |path: &Path| {
        let path = path.to_path_buf();
        move |source| Error::File { action: "write", path, source }
    };
    path.parent().map_or(Ok(()), std::fs::create_dir_all).map_err(failed(path))?;
    let mut out: Box<dyn Write + Send> = match path == Path::new("-") {
        true => Box::new(std::io::stdout()),
        false => Box::new(std::fs::File::create(path).map_err(failed(path))?),
    };
    let path = path.to_path_buf();

    Ok(tokio::task::spawn_blocking(move || {
        while let Some(chunk) = chunks.blocking_recv() {
            chunk.and_then(|chunk| out.write_all(&chunk)).map_err(failed(&path))?;
        }
        out.flush().map_err(failed(&path))
    }))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn push_and_load_add_at_most_one_output() {
        assert_eq!(Export::from_flags(&[String::new()], true, true).unwrap(), [Export::image(true)]);
        assert_eq!(Export::from_flags(&["type=image".into()], true, false).unwrap(), [Export::image(true)]);

        let text = "type=oci,tar=false,dest=out,annotation-index.a.b=c,compression=zstd";
        let all = Export::from_flags(&[text.into()], false, true).unwrap();
        assert_eq!(all[0].output, Output::Layout("out".into()));
        assert_eq!(all[0].options.annotations, ["index:a.b=c"]);
        assert_eq!(all[0].options.warning.as_deref(), Some("these output options are ignored: compression"));
        assert_eq!(all[1], Export::image(false));
    }

    #[tokio::test]
    async fn archive_is_written_into_a_new_directory() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("dist/o.tar");

        Sink::open(&Output::Tar(path.clone())).unwrap().finish().await.unwrap();
        assert!(path.is_file());
    }
}
