//! The destination of a build result (`--output`).

use std::io::{BufRead, Write};
use std::path::{Path, PathBuf};

use api::chunks::{Chunk, ChunkReader};
use api::image::BuildExport;
use image::fs_archive::{ExtractOptions, OnConflict, Owner, ResolveMode, Root, extract};
use tokio::sync::mpsc;
use tokio::task::JoinHandle;

use crate::error::{Error, Result};
use crate::opts::ValueError;

/// The number of chunks that can be queued for writing.
const QUEUE_CAPACITY: usize = 8;

/// The destination of a build result.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub enum Output {
    /// Stores the image on the node, under the names given by `--tag`.
    #[default]
    Image,
    /// Stores the image on the node, with this additional name.
    Named(String),
    /// Stores the image on the node, with these additional names, and pushes every name to its registry.
    Pushed(Option<String>),
    /// Extracts the image's files into a directory.
    Local(PathBuf),
    /// Writes the image's files as a tar archive. `-` means standard output.
    Tar(PathBuf),
    /// Writes the image as an archive that is valid in both OCI layout and Docker format.
    Archive(PathBuf),
    /// Discards the result and keeps only the build cache.
    CacheOnly,
}

impl Output {
    /// Parses an `--output` value such as `type=local,dest=DIR`, `DIR` or `-`.
    pub fn parse(text: &str) -> std::result::Result<Output, ValueError> {
        if text == "-" {
            return Ok(Output::Tar("-".into()));
        }
        if !text.contains('=') {
            return Ok(Output::Local(text.into()));
        }

        let fields = model::csv::fields(text).map_err(|error| error.to_string())?;
        let mut kind = "";
        let mut dest = None;
        let mut name = None;
        let mut push = false;
        for field in &fields {
            match field.split_once('=').ok_or_else(|| format!("invalid field {field:?}: expected KEY=VALUE"))? {
                ("type", value) => kind = value,
                ("dest", value) => dest = Some(PathBuf::from(value)),
                ("name", value) => name = Some(value.to_owned()),
                ("tar", "true") => {}
                ("rewrite-timestamp", "true") => {}
                ("push", value) => push = value == "true",
                (key, _) => return Err(format!("unknown option {key}: expected type, dest or name").into()),
            }
        }

        let needed = |dest: Option<PathBuf>| dest.ok_or_else(|| format!("type={kind} needs dest=PATH"));
        match kind {
            "local" => Ok(Output::Local(needed(dest)?)),
            "tar" => Ok(Output::Tar(dest.unwrap_or_else(|| "-".into()))),
            "oci" => Ok(Output::Archive(dest.unwrap_or_else(|| "-".into()))),
            "docker" if dest.is_some() => Ok(Output::Archive(needed(dest)?)),
            "registry" => Ok(Output::Pushed(name)),
            "image" if push => Ok(Output::Pushed(name)),
            _ if push => Err(format!("type={kind} cannot be pushed: use type=image").into()),
            "image" | "docker" => Ok(name.map_or(Output::Image, Output::Named)),
            "cacheonly" => Ok(Output::CacheOnly),
            other => Err(format!(
                "unknown output type {other:?}: expected local, tar, oci, docker, image, registry or cacheonly"
            )
            .into()),
        }
    }

    /// Returns the export format to request from the daemon.
    pub fn export_format(&self) -> BuildExport {
        match self {
            Output::Image | Output::Named(_) | Output::Pushed(_) => BuildExport::Image,
            Output::Local(_) | Output::Tar(_) => BuildExport::Files,
            Output::Archive(_) => BuildExport::Archive,
            Output::CacheOnly => BuildExport::None,
        }
    }

    /// Returns whether the image is pushed to a registry.
    pub fn is_pushed(&self) -> bool {
        matches!(self, Output::Pushed(_))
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
            Output::Image | Output::Named(_) | Output::Pushed(_) | Output::CacheOnly => {
                return Ok(Sink { chunks: None, work: None });
            }
            Output::Local(dir) => {
                let failed = |source| Error::File { action: "create", path: dir.clone(), source };
                std::fs::create_dir_all(dir).map_err(failed)?;
                let root = Root::open(dir).map_err(|error| Error::Files(error.to_string()))?;
                tokio::task::spawn_blocking(move || {
                    let options = ExtractOptions {
                        owner: Owner::Caller,
                        on_conflict: OnConflict::Replace,
                        resolve_mode: ResolveMode::NoSymlinks,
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

    #[tokio::test]
    async fn archive_is_written_into_a_new_directory() {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().join("dist/o.tar");

        Sink::open(&Output::Tar(path.clone())).unwrap().finish().await.unwrap();
        assert!(path.is_file());
    }
}
