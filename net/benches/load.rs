//! Load generator for `make bench-net`. It runs in the network namespace in which it is started.
//!
//! - `load answer PORT`: accepts TCP connections and closes them immediately.
//! - `load connect ADDRESS:PORT SECONDS`: opens connections sequentially and reports connections per second.
//! - `load ask SERVER:PORT NAME IN-FLIGHT SECONDS`: sends DNS A queries as fast as possible, with `IN-FLIGHT` queries
//!   outstanding.
//! - `load ask SERVER:PORT NAME RATE/s SECONDS`: sends DNS A queries at a fixed rate, without waiting for responses.
//!
//! The result is printed as one JSON line.
#![allow(clippy::unwrap_used)]

use std::io::{ErrorKind, Read};
use std::net::{SocketAddr, TcpListener, TcpStream, UdpSocket};
use std::time::{Duration, Instant};

use rustix::event::{PollFd, PollFlags, Timespec, poll};

fn answer(port: u16) {
    let listener = TcpListener::bind(("0.0.0.0", port)).unwrap();
    println!("ready");
    loop {
        drop(listener.accept());
    }
}

fn connect(to: SocketAddr, time: Duration) {
    let begin = Instant::now();
    let mut count = 0u32;
    while begin.elapsed() < time {
        let mut stream = TcpStream::connect(to).unwrap();
        let _ = stream.read(&mut [0; 1]);
        count += 1;
    }
    println!("{}", serde_json::json!({ "per_s": f64::from(count) / begin.elapsed().as_secs_f64() }));
}

/// Encodes a DNS A query for `name` with the given message ID.
fn question(name: &str, number: u16) -> Vec<u8> {
    let mut bytes = number.to_be_bytes().to_vec();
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
struct Asker<'a> {
    socket: UdpSocket,
    name: &'a str,
    asked: Vec<Option<Instant>>,
    next: u16,
    waiting: usize,
    took: Vec<Duration>,
}

impl Asker<'_> {
    fn ask(&mut self) {
        self.next = self.next.wrapping_add(1);
        let before = self.asked[usize::from(self.next)].replace(Instant::now());
        self.waiting += usize::from(before.is_none());
        self.socket.send(&question(self.name, self.next)).unwrap();
    }

    /// Reads all pending responses without blocking.
    fn hear(&mut self) {
        let mut buffer = [0; 1500];
        loop {
            match self.socket.recv(&mut buffer) {
                Ok(length) => {
                    assert!(
                        length > 12 && buffer[3] & 0x0f == 0 && buffer[7] > 0,
                        "expected a DNS response with an address record"
                    );
                    let number = usize::from(u16::from_be_bytes([buffer[0], buffer[1]]));
                    if let Some(asked) = self.asked[number].take() {
                        self.waiting -= 1;
                        self.took.push(asked.elapsed());
                    }
                }
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) => panic!("{error}"),
            }
        }
    }

    fn wait(&self, time: Duration) {
        let time = Timespec { tv_sec: time.as_secs() as i64, tv_nsec: i64::from(time.subsec_nanos()) };
        let _ = poll(&mut [PollFd::new(&self.socket, PollFlags::IN)], Some(&time));
    }
}

fn ask(server: SocketAddr, name: &str, pace: &Pace, time: Duration) {
    let socket = UdpSocket::bind("0.0.0.0:0").unwrap();
    socket.connect(server).unwrap();
    socket.set_nonblocking(true).unwrap();
    let mut asker = Asker { socket, name, asked: vec![None; 1 << 16], next: 0, waiting: 0, took: Vec::new() };
    let begin = Instant::now();
    let mut sent = 0u32;
    while begin.elapsed() < time {
        match pace {
            Pace::InFlight(count) => {
                while asker.waiting < *count {
                    asker.ask();
                    sent += 1;
                }
                asker.wait(Duration::from_millis(100));
            }
            Pace::PerSecond(rate) => {
                let due = Duration::from_secs_f64(f64::from(sent) / rate);
                match due.checked_sub(begin.elapsed()) {
                    Some(early) => asker.wait(early),
                    None => {
                        asker.ask();
                        sent += 1;
                    }
                }
            }
        }
        asker.hear();
    }
    let elapsed = begin.elapsed().as_secs_f64();
    asker.took.sort_unstable();
    let took = &asker.took;
    let at = |share: f64| took[(took.len() as f64 * share) as usize].as_secs_f64() * 1e6;
    let found = serde_json::json!({
        "per_s": took.len() as f64 / elapsed, "lost": sent as usize - took.len(), "p50_us": at(0.5), "p99_us": at(0.99),
    });
    println!("{found}");
}

fn main() {
    let words: Vec<String> = std::env::args().skip(1).filter(|word| word != "--bench").collect();
    let words: Vec<&str> = words.iter().map(String::as_str).collect();
    let seconds = |text: &str| Duration::from_secs_f64(text.parse().unwrap());
    match words.as_slice() {
        ["answer", port] => answer(port.parse().unwrap()),
        ["connect", to, time] => connect(to.parse().unwrap(), seconds(time)),
        ["ask", server, name, pace, time] => {
            let pace = match pace.strip_suffix("/s") {
                Some(rate) => Pace::PerSecond(rate.parse().unwrap()),
                None => Pace::InFlight(pace.parse().unwrap()),
            };
            ask(server.parse().unwrap(), name, &pace, seconds(time));
        }
        _ => eprintln!(
            "usage: load answer PORT | connect ADDRESS:PORT SECONDS | ask SERVER:PORT NAME IN-FLIGHT|RATE/s SECONDS"
        ),
    }
}
