//! Skips the text that a login shell prints before the daemon's first response.

use std::io;
use std::pin::Pin;
use std::task::{Context, Poll, ready};

use tokio::io::{AsyncBufRead, AsyncRead, BufReader, ReadBuf};

/// A stream without the bytes before its first zero. Text has none, and an HTTP/2 server begins with one: the high byte
/// of the length of its SETTINGS frame.
pub struct WithoutNoise<R> {
    inner: BufReader<R>,
    has_begun: bool,
}

impl<R: AsyncRead> WithoutNoise<R> {
    /// Wraps the output of `ssh`.
    pub fn new(inner: R) -> Self {
        Self { inner: BufReader::new(inner), has_begun: false }
    }
}

impl<R: AsyncRead + Unpin> AsyncRead for WithoutNoise<R> {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        while !this.has_begun {
            let bytes = ready!(Pin::new(&mut this.inner).poll_fill_buf(context))?;
            let noise = bytes.iter().take_while(|byte| **byte != 0).count();
            this.has_begun = noise == 0;
            Pin::new(&mut this.inner).consume(noise);
        }
        Pin::new(&mut this.inner).poll_read(context, buffer)
    }
}

#[cfg(test)]
mod tests {
    use tokio::io::AsyncReadExt;

    use super::WithoutNoise;

    #[tokio::test]
    async fn only_leading_text_is_skipped() {
        for (sent, expected) in [("Welcome\n\0\0a\0b", "\0\0a\0b"), ("\0a", "\0a"), ("no daemon\n", "")] {
            let mut received = String::new();
            WithoutNoise::new(sent.as_bytes()).read_to_string(&mut received).await.unwrap();
            assert_eq!(received, expected);
        }
    }
}
