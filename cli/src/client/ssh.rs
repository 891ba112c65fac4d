//! Connects to a daemon through the system's `ssh`.
//!
//! A connection counts as open only when the daemon has answered. If it does not, the messages of `ssh` become part of
//! the error, so a caller that retries prints nothing.

use std::io;
use std::pin::{Pin, pin};
use std::process::Stdio;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper_util::rt::TokioIo;
use rustix::process::{Pid, Signal, kill_process};
use tokio::io::{
    AsyncBufRead, AsyncBufReadExt, AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, BufReader, ReadBuf,
};
use tokio::process::{Child, ChildStderr, ChildStdin, ChildStdout, Command};
use tokio::sync::mpsc::{self, UnboundedReceiver};
use tokio::time::timeout;
use tonic::transport::{Channel, Endpoint, Uri};

/// The first bytes from an HTTP/2 client (RFC 9113, section 3.4). The daemon is silent until it has read them.
pub(super) const PREFACE: &[u8] = b"PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n";

/// How long the messages of a login are held back. One may be an instruction that the login waits for.
const MESSAGE_DELAY: Duration = Duration::from_secs(2);

/// The most bytes of messages that are kept.
const MESSAGES_MAX: u64 = 16 << 10;

/// Whether `ssh` may ask for passwords and about host keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Prompts {
    Allowed,
    Forbidden,
}

/// Runs `ssh` with `args`. If the connection breaks, the next call on the channel reconnects.
pub(super) async fn connect(address: &str, mut args: Vec<String>, prompts: Prompts) -> Result<Channel, api::Error> {
    if prompts == Prompts::Forbidden {
        args.insert(0, "-oBatchMode=yes".into());
    }

    let failed = |reason: String| api::Error::Remote { address: address.to_owned(), reason };
    let mut first = Some(Session::open(address, &args).await.map_err(|error| failed(error.to_string()))?);
    let target = (address.to_owned(), args);
    let connector = tower::service_fn(move |_: Uri| {
        let ready = first.take();
        let (address, args) = target.clone();
        async move {
            match ready {
                Some(session) => Ok(TokioIo::new(session)),
                None => Session::open(&address, &args).await.map(TokioIo::new),
            }
        }
    });

    let connected = Endpoint::from_static("http://orca.remote").connect_with_connector(connector).await;
    connected.map_err(|error| failed(api::root_cause(&error)))
}

/// Ends an `ssh` whose login is abandoned. SIGTERM lets it restore the terminal.
struct Login(Option<Child>);

impl Drop for Login {
    fn drop(&mut self) {
        if let Some(pid) = self.0.as_ref().and_then(|child| Pid::from_raw(child.id()?.try_into().ok()?)) {
            let _ = kill_process(pid, Signal::TERM);
        }
    }
}

/// The streams of an `ssh` through which a daemon has answered.
struct Session {
    address: String,
    input: ChildStdin,
    output: BufReader<ChildStdout>,
    /// How many bytes of the [`PREFACE`] the HTTP/2 client has yet to write. They are not sent again.
    sent_ahead: usize,
}

impl Session {
    async fn open(address: &str, args: &[String]) -> io::Result<Self> {
        let child =
            Command::new("ssh").args(args).stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn();
        let mut child = child.map_err(|error| io::Error::other(format!("cannot run ssh: {error}; install OpenSSH")))?;
        let mut input = child.stdin.take().ok_or(io::ErrorKind::BrokenPipe)?;
        let mut output = BufReader::new(child.stdout.take().ok_or(io::ErrorKind::BrokenPipe)?);
        let mut messages = read_messages(child.stderr.take().ok_or(io::ErrorKind::BrokenPipe)?);
        let mut login = Login(Some(child));

        if input.write_all(PREFACE).await.is_err() || wait_for_answer(&mut output, &mut messages).await.is_err() {
            return Err(explain_failure(address, messages).await);
        }

        // From now on, `ssh` ends with its input. Other sessions may share its connection.
        drop(login.0.take());
        print_messages(&mut messages);
        Ok(Self { address: address.to_owned(), input, output, sent_ahead: PREFACE.len() })
    }

    fn closed(&self) -> io::Error {
        let message = format!("{} closed it; check `systemctl status orca` there", self.address);
        io::Error::new(io::ErrorKind::BrokenPipe, message)
    }
}

fn read_messages(mut stream: ChildStderr) -> UnboundedReceiver<String> {
    let (sender, receiver) = mpsc::unbounded_channel();
    tokio::spawn(async move {
        let mut lines = BufReader::new((&mut stream).take(MESSAGES_MAX)).split(b'\n');
        while let Ok(Some(line)) = lines.next_segment().await {
            let _ = sender.send(String::from_utf8_lossy(&line).trim_end().to_owned());
        }
        let _ = tokio::io::copy(&mut stream, &mut tokio::io::sink()).await;
    });
    receiver
}

fn print_messages(messages: &mut UnboundedReceiver<String>) {
    while let Ok(line) = messages.try_recv() {
        eprintln!("{line}");
    }
}

async fn wait_for_answer(
    output: &mut BufReader<ChildStdout>,
    messages: &mut UnboundedReceiver<String>,
) -> io::Result<()> {
    let mut answer = pin!(skip_noise(output));
    loop {
        let has_old_messages = !messages.is_empty();
        match timeout(MESSAGE_DELAY, &mut answer).await {
            Ok(result) => return result,
            Err(_) if has_old_messages => print_messages(messages),
            Err(_) => {}
        }
    }
}

/// Skips what a login shell prints, up to the first zero. Text has none, and an HTTP/2 server begins with one: the high
/// byte of the length of its SETTINGS frame.
async fn skip_noise(output: &mut (impl AsyncBufRead + Unpin)) -> io::Result<()> {
    loop {
        let bytes = output.fill_buf().await?;
        match bytes.first() {
            None => return Err(io::ErrorKind::UnexpectedEof.into()),
            Some(0) => return Ok(()),
            Some(_) => {}
        }

        let noise = bytes.iter().take_while(|byte| **byte != 0).count();
        output.consume(noise);
    }
}

async fn explain_failure(address: &str, mut messages: UnboundedReceiver<String>) -> io::Error {
    let mut parts = Vec::new();
    // A process that `ssh` has started may keep the stream open.
    while let Ok(Some(line)) = timeout(MESSAGE_DELAY, messages.recv()).await {
        parts.push(line.trim_start_matches("orca: ").trim_end_matches('.').to_owned());
    }
    parts.retain(|part| !part.is_empty());

    let server = address.trim_start_matches("ssh://").split('/').next().unwrap_or_default();
    parts.push(format!("check the server with `ssh ssh://{server} systemctl status orca`"));
    io::Error::other(parts.join("; "))
}

impl AsyncRead for Session {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let this = self.get_mut();
        let room = buffer.remaining();
        ready!(Pin::new(&mut this.output).poll_read(context, buffer))?;
        Poll::Ready(if room > 0 && buffer.remaining() == room { Err(this.closed()) } else { Ok(()) })
    }
}

impl AsyncWrite for Session {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        let this = self.get_mut();
        let skipped = this.sent_ahead.min(bytes.len());
        if skipped > 0 {
            this.sent_ahead -= skipped;
            return Poll::Ready(Ok(skipped));
        }
        Pin::new(&mut this.input).poll_write(context, bytes).map_err(|_| this.closed())
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().input).poll_flush(context)
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.get_mut().input).poll_shutdown(context)
    }
}

#[cfg(test)]
mod tests {
    use super::skip_noise;

    #[tokio::test]
    async fn only_leading_text_is_skipped() {
        for (sent, expected) in [("Welcome\n\0\0a\0b", "\0\0a\0b"), ("\0a", "\0a"), ("no daemon\n", "")] {
            let mut rest = sent.as_bytes();
            assert_eq!(skip_noise(&mut rest).await.is_err(), expected.is_empty());
            assert_eq!(rest, expected.as_bytes());
        }
    }
}
