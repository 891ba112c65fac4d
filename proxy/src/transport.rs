//! The setup that connections to clients and to tasks have in common.

use std::io;
use std::time::Duration;

use rustix::net::sockopt;
use tokio::net::TcpStream;

/// Runs hyper's HTTP/2 tasks on the current thread.
#[derive(Clone, Copy)]
pub struct LocalExecutor;

impl<F: Future + 'static> hyper::rt::Executor<F> for LocalExecutor {
    fn execute(&self, future: F) {
        tokio::task::spawn_local(future);
    }
}

/// Disables Nagle's algorithm and enables keepalive, which ends a silent stream whose peer has vanished.
pub fn set_options(stream: &TcpStream) -> io::Result<()> {
    stream.set_nodelay(true)?;
    sockopt::set_socket_keepalive(stream, true)?;
    sockopt::set_tcp_keepidle(stream, Duration::from_secs(90))?;
    Ok(sockopt::set_tcp_keepintvl(stream, Duration::from_secs(10))?)
}
