//! HTTP bodies, for requests and for the responses of servers.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use futures::StreamExt;
use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt, Empty, Full, StreamBody};
use hyper::body::{Bytes, Frame};

/// The body of a request or response.
pub type Body = UnsyncBoxBody<Bytes, io::Error>;

/// Size in bytes of each file read. Up to `BUFFERED_CHUNKS` chunks are buffered for a slow client.
const CHUNK_SIZE: u64 = 128 << 10;
const BUFFERED_CHUNKS: usize = 2;

/// Returns an empty body.
pub fn empty() -> Body {
    Empty::new().map_err(|never| match never {}).boxed_unsync()
}

/// Returns a body with the given bytes.
pub fn full(bytes: impl Into<Bytes>) -> Body {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

/// Returns a body that streams `length` bytes of a file from offset `first`, reading on demand.
pub fn file_range_body(file: File, first: u64, length: u64) -> Body {
    let file = Arc::new(file);
    let end = first + length;
    // Spawn a blocking task per read rather than per response, so that slow clients cannot exhaust the blocking thread
    // pool.
    let reads = futures::stream::iter((first..end).step_by(CHUNK_SIZE as usize)).map(move |at| {
        let file = file.clone();
        tokio::task::spawn_blocking(move || read(&file, at, (end - at).min(CHUNK_SIZE)))
    });
    let chunks = reads.buffered(BUFFERED_CHUNKS).map(|chunk| chunk.map_err(io::Error::other)?.map(Frame::data));
    BodyExt::boxed_unsync(StreamBody::new(chunks))
}

fn read(file: &File, at: u64, length: u64) -> io::Result<Bytes> {
    let mut chunk = vec![0; usize::try_from(length).unwrap_or_default()];
    file.read_exact_at(&mut chunk, at)?;
    Ok(chunk.into())
}

#[cfg(test)]
mod tests {
    use std::io::Write;

    use super::*;

    #[test]
    fn a_stalled_download_does_not_hold_a_thread() {
        let mut file = tempfile::tempfile().unwrap();
        let content: Vec<u8> = (0..20 * CHUNK_SIZE).map(|at| (at % 251) as u8).collect();
        file.write_all(&content).unwrap();
        let runtime = tokio::runtime::Builder::new_current_thread().enable_time().max_blocking_threads(1).build();
        runtime.unwrap().block_on(async {
            let mut stalled = file_range_body(file.try_clone().unwrap(), 0, 20 * CHUNK_SIZE);
            stalled.frame().await.unwrap().unwrap();
            let other = BodyExt::collect(file_range_body(file, 7, 3 * CHUNK_SIZE + 1));
            let other = tokio::time::timeout(std::time::Duration::from_secs(60), other).await.unwrap();
            assert!(other.unwrap().to_bytes() == content[7..][..3 * CHUNK_SIZE as usize + 1]);
        });
    }
}
