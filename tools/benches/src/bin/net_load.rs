//! Load generator for `make bench-net`. It runs in the network namespace in which it is started.
//!
//! - `net_load serve PORT`: accepts TCP connections and closes them immediately.
//! - `net_load connect ADDRESS:PORT SECONDS`: opens connections sequentially and reports connections per second.
//! - `net_load dns SERVER:PORT NAME IN-FLIGHT SECONDS`: sends DNS A queries as fast as possible, with `IN-FLIGHT`
//!   queries outstanding.
//! - `net_load dns SERVER:PORT NAME RATE/s SECONDS`: sends DNS A queries at a fixed rate, without waiting for
//!   responses.
//!
//! The result is printed as one JSON line.
#![allow(clippy::unwrap_used)]

use std::io::{ErrorKind, Read};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

fn accept_and_close(port: u16) {
    let listener = TcpListener::bind(("0.0.0.0", port)).unwrap();
    println!("ready");
    loop {
        drop(listener.accept());
    }
}

fn connect(to: SocketAddr, time: Duration) {
    let start = Instant::now();
    let mut count = 0u32;
    while start.elapsed() < time {
        let mut stream = TcpStream::connect(to).unwrap();
        let _ = stream.read(&mut [0; 1]);
        count += 1;
    }
    println!("{}", serde_json::json!({ "per_s": f64::from(count) / start.elapsed().as_secs_f64() }));
}

/// Encodes a DNS A query for `name` with the given message ID.
fn encode_query(name: &str, id: u16) -> Vec<u8> {
    let mut bytes = id.to_be_bytes().to_vec();
    bytes.extend([1, 0, 0, 1, 0, 0, 0, 0, 0, 0]);
    for label in name.split('.') {
        bytes.push(label.len() as u8);
        bytes.extend(label.as_bytes());
    }
    bytes.extend([0, 0, 1, 0, 1]);
    bytes
}

enum Pace {
    InFlight(usize),
    PerSecond(f64),
}

/// A DNS client that tracks outstanding queries by message ID and records their latencies.
struct DnsClient<'a> {
    socket: UdpSocket,
    name: &'a str,
    sent_at: Vec<Option<Instant>>,
    next_id: u16,
    in_flight: usize,
    latencies: Vec<Duration>,
}

impl DnsClient<'_> {
    fn send_query(&mut self) {
        self.next_id = self.next_id.wrapping_add(1);
        let before = self.sent_at[usize::from(self.next_id)].replace(Instant::now());
        self.in_flight += usize::from(before.is_none());
        self.socket.send(&encode_query(self.name, self.next_id)).unwrap();
    }

    /// Reads all pending responses without blocking.
    fn receive_responses(&mut self) {
        let mut buffer = [0; 1500];
        loop {
            match self.socket.recv(&mut buffer) {
                Ok(length) => {
                    assert!(length > 12, "expected a DNS response with an address record");
                    assert!(buffer[3] & 0x0f == 0, "expected a DNS response with an address record");
                    assert!(buffer[7] > 0, "expected a DNS response with an address record");
                    let id = usize::from(u16::from_be_bytes([buffer[0], buffer[1]]));
                    if let Some(sent_at) = self.sent_at[id].take() {
                        self.in_flight -= 1;
                        self.latencies.push(sent_at.elapsed());
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) => panic!("{error}"),
            }
        }
    }

    /// Waits for a response, and returns whether one has arrived.
    fn wait(&self, time: Duration) -> bool {
        let time = Timespec { tv_sec: time.as_secs() as i64, tv_nsec: i64::from(time.subsec_nanos()) };
        poll(&mut [PollFd::new(&self.socket, PollFlags::IN)], Some(&time)) == Ok(1)
    }
}

fn run_dns_load(server: SocketAddr, name: &str, pace: &Pace, time: Duration) {
    let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
    socket.connect(server).unwrap();
    socket.set_nonblocking(true).unwrap();
    let mut client =
        DnsClient { socket, name, sent_at: vec![None; 1 << 16], next_id: 0, in_flight: 0, latencies: Vec::new() };
    let start = Instant::now();
    let mut sent = 0u32;
    while start.elapsed() < time {
        match pace {
            Pace::InFlight(count) => {
                while client.in_flight < *count {
                    client.send_query();
                    sent += 1;
                }

                // An overloaded server drops queries. Without new ones, the measurement would end here.
                if !client.wait(Duration::from_millis(100)) {
                    client.sent_at.fill(None);
                    client.in_flight = 0;
                }
            }
            Pace::PerSecond(rate) => {
                let due = Duration::from_secs_f64(f64::from(sent) / rate);
                match due.checked_sub(start.elapsed()) {
                    Some(early) => _ = client.wait(early),
                    None => {
                        client.send_query();
                        sent += 1;
                    }
                }
            }
        }
        client.receive_responses();
    }

    let elapsed = start.elapsed().as_secs_f64();
    client.latencies.sort_unstable();
    let latencies = &client.latencies;
    let at = |share: f64| latencies[(latencies.len() as f64 * share) as usize].as_secs_f64() * 1e6;
    let found = serde_json::json!({
        "per_s": latencies.len() as f64 / elapsed, "lost": sent as usize - latencies.len(), "p50_us": at(0.5), "p99_us": at(0.99),
    });
    println!("{found}");
}

fn main() {
    let args: Vec<String> = std::env::args().skip(1).collect();
    let args: Vec<&str> = args.iter().map(String::as_str).collect();
    let seconds = |text: &str| Duration::from_secs_f64(text.parse().unwrap());
    match args.as_slice() {
        ["serve", port] => accept_and_close(port.parse().unwrap()),
        ["connect", to, time] => connect(to.parse().unwrap(), seconds(time)),
        ["dns", server, name, pace, time] => {
            let pace = match pace.strip_suffix("/s") {
                Some(rate) => Pace::PerSecond(rate.parse().unwrap()),
                None => Pace::InFlight(pace.parse().unwrap()),
            };
            run_dns_load(server.parse().unwrap(), name, &pace, seconds(time));
        }
        _ => eprintln!(
            "usage: net_load serve PORT | connect ADDRESS:PORT SECONDS | dns SERVER:PORT NAME IN-FLIGHT|RATE/s SECONDS"
        ),
    }
}
