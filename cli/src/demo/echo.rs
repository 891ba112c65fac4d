//! A UDP echo server (RFC 862) for testing published UDP ports.

use std::io::Result;
use std::net::{SocketAddr, UdpSocket};

/// The maximum UDP payload over IPv4, in bytes.
const DATAGRAM_MAX: usize = 65_507;

/// Echoes datagrams until the process exits.
pub fn serve(address: SocketAddr) -> Result<()> {
    let socket = UdpSocket::bind(address)?;
    println!("listening on {address}");
    let mut buffer = vec![0; DATAGRAM_MAX];
    loop {
        let (length, peer) = socket.recv_from(&mut buffer)?;
        // Ignore send errors, which affect only this client.
        let _ = socket.send_to(&buffer[..length], peer);
    }
}
