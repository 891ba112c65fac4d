//! A load generator that sends a fixed number of requests and shows which tasks responded.

use std::collections::BTreeMap;
use std::io::{Error, Result};
use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Instant;

use parking_lot::Mutex;

use super::http;

/// The counts of responses and failures.
#[derive(Debug, Default)]
struct Tally {
    /// The number of successful responses, keyed by the first line of the body, which names the responding task.
    responses: BTreeMap<String, u32>,
    failures: BTreeMap<String, u32>,
}

/// Sends `requests` requests, `concurrency` at a time, and prints a count for each distinct response.
pub fn run(url: &str, requests: u32, concurrency: u32) -> Result<()> {
    let next = AtomicU32::new(0);
    let tally = Mutex::new(Tally::default());
    let start = Instant::now();
    std::thread::scope(|scope| {
        for _ in 0..concurrency.clamp(1, 256) {
            scope.spawn(|| {
                while next.fetch_add(1, Ordering::Relaxed) < requests {
                    let response = http::get(url);
                    count(&mut tally.lock(), response);
                }
            });
        }
    });

    let tally = tally.into_inner();
    for (response, count) in tally.responses.iter().chain(&tally.failures) {
        println!("{count:6}  {response}");
    }

    println!("{requests} requests in {:.2} s", start.elapsed().as_secs_f64());
    let failed: u32 = tally.failures.values().sum();
    if failed == 0 { Ok(()) } else { Err(Error::other(format!("{failed} of {requests} requests failed"))) }
}

fn count(tally: &mut Tally, response: Result<(u16, String)>) {
    let (map, key) = match response {
        Ok((200..400, body)) => (&mut tally.responses, body.lines().next().unwrap_or_default().to_owned()),
        Ok((status, _)) => (&mut tally.failures, format!("status {status}")),
        Err(error) => (&mut tally.failures, error.to_string()),
    };
    *map.entry(key).or_default() += 1;
}
