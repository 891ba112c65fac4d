//! Lets a node that terminates TLS verify a password for a node that has no password file.
//!
//! The check takes one relayed connection. In place of a ClientHello, it has [`SIGNATURE`], and the route's host, the
//! name of its secret and the `Authorization` value, each on one line. A node that has the file accepts immediately,
//! and then sends one line: the user name after a `+`, or a refusal.

use std::io;

use http::HeaderValue;
use tokio::io::{AsyncBufRead, AsyncBufReadExt, AsyncReadExt, AsyncWriteExt, BufReader};
use tokio::net::TcpStream;
use tokio::time::timeout;

use crate::options::HEADER_MAX;
use crate::proxy_protocol::{self, Ends};
use crate::rejection::Rejection;
use crate::relay::{ACCEPTED, Relay};
use crate::state::Client;

/// No ClientHello starts with this, so a client cannot make a node relay it.
pub const SIGNATURE: [u8; 4] = *b"AUTH";
const WRONG: &[u8] = b"-";
const BUSY: &[u8] = b"!";

/// Returns the user name, if `authorization` is valid for the password file `secret` of the swarm's `host`.
pub async fn ask(
    client: &Client,
    host: &str,
    secret: &str,
    authorization: &HeaderValue,
) -> Result<HeaderValue, Rejection> {
    let end = (client.address, 0).into();
    let mut question = proxy_protocol::header(Ends { client: end, server: end }, "");
    question.extend(SIGNATURE);
    for line in [host.as_bytes(), secret.as_bytes(), authorization.as_bytes()] {
        question.extend(line.iter().chain(b"\n"));
    }

    let exchange = async {
        let mut relay = Relay::open(client, &question).await?;
        read_line(&mut BufReader::new(&mut relay.stream)).await.ok()
    };
    let answer = timeout(client.local.shared.limits.header_timeout, exchange).await.ok().flatten();

    match answer.as_deref().and_then(|line| line.strip_prefix(&[ACCEPTED])) {
        Some([b'+', user @ ..]) => HeaderValue::from_bytes(user).map_err(|_| Rejection::Unauthorized),
        Some(WRONG) => Err(Rejection::Unauthorized),
        Some(BUSY) => Err(Rejection::TooManyLogins),
        _ => Err(Rejection::NoPasswordFile),
    }
}

/// Answers another node's check, which counts as a login of `client`. The caller sets the timeout.
pub async fn answer(stream: TcpStream, client: &Client) -> io::Result<()> {
    let mut stream = BufReader::new(stream);
    stream.read_exact(&mut [0; SIGNATURE.len()]).await?;
    let host = String::from_utf8(read_line(&mut stream).await?).map_err(io::Error::other)?;
    let secret = String::from_utf8(read_line(&mut stream).await?).map_err(io::Error::other)?;
    let authorization = HeaderValue::try_from(read_line(&mut stream).await?).map_err(io::Error::other)?;

    let shared = &client.local.shared;
    let users = shared.table.read().users_of_swarm(&host, &secret).ok_or(io::ErrorKind::NotFound)?;
    stream.write_all(&[ACCEPTED]).await?;

    let line = match users.authenticate(authorization, &client.source, &shared.hashers).await {
        Ok(user) => [b"+", user.as_bytes(), b"\n"].concat(),
        Err(Rejection::Unauthorized) => [WRONG, b"\n"].concat(),
        Err(_) => [BUSY, b"\n"].concat(),
    };
    stream.write_all(&line).await
}

/// Returns one complete line, without its end.
async fn read_line(stream: &mut (impl AsyncBufRead + Unpin)) -> io::Result<Vec<u8>> {
    let mut line = Vec::new();
    stream.take(HEADER_MAX.into()).read_until(b'\n', &mut line).await?;
    line.pop().filter(|last| *last == b'\n').ok_or(io::ErrorKind::InvalidData)?;
    Ok(line)
}
