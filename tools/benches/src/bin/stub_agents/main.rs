//! A load generator for managers: stub agents that use the real protocol but start no containers.
//!
//! `stub_agents MANAGER FIRST COUNT` reads a worker join token from the first line of stdin, and joins `COUNT` nodes,
//! numbered from `FIRST`, to the manager at `IP:PORT`. It prints its counters as JSON for every further line, and exits
//! at the end of the input. Use it only on an isolated test cluster: the nodes accept any task, and are never removed.
//!
//! - `join`: exchanges the token for a certificate
//! - `session`: one node's session, with the agent's own handshake, heartbeats and backoff
//! - `tasks`, `addresses`: the statuses and IP addresses of the node's tasks
//! - `node_api`: serves resource usage through reverse tunnels
//! - `counters`: totals of all nodes

mod addresses;
mod counters;
mod join;
mod node_api;
mod session;
mod tables;
mod tasks;

use std::net::SocketAddr;
use std::ops::Range;

use futures::{StreamExt, TryStreamExt, stream};
use model::JoinToken;
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncBufReadExt, BufReader};

use counters::SharedCounters;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Number of nodes that join at the same time. Managers limit the nodes that have joined but never connected.
const CONCURRENT_JOINS: usize = 64;

// Use a single thread, to leave the CPUs to the cluster under test.
#[tokio::main(flavor = "current_thread")]
async fn main() {
    if let Err(error) = run().await {
        eprintln!("stub_agents: {error}");
        // Returning would wait for the thread that reads stdin.
        std::process::exit(1);
    }
}

async fn run() -> Result<(), BoxError> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [manager, first, count] = arguments.as_slice() else {
        return Err("usage: stub_agents MANAGER FIRST COUNT, with a worker join token on stdin".into());
    };
    let manager: SocketAddr = manager.parse()?;
    let first: u16 = first.parse()?;
    let count: u16 = count.parse()?;
    let numbers = first..first.checked_add(count).ok_or("FIRST + COUNT must be below 65,536")?;
    raise_file_limit(count)?;

    let mut input = BufReader::new(tokio::io::stdin()).lines();
    let token: JoinToken = input.next_line().await?.ok_or("stdin has no join token")?.trim().parse()?;
    let counters = SharedCounters::default();
    tokio::spawn(counters::measure_lag(counters.clone()));
    let print_counters = async {
        while input.next_line().await?.is_some() {
            println!("{}", counters.lock().report());
        }
        Ok::<_, BoxError>(())
    };

    tokio::select! {
        Err(error) = start_nodes(manager, &token, numbers, &counters) => Err(error),
        result = print_counters => result,
    }
}

async fn start_nodes(
    manager: SocketAddr,
    token: &JoinToken,
    numbers: Range<u16>,
    counters: &SharedCounters,
) -> Result<(), BoxError> {
    let start = |number| async move {
        let joined = join::join(manager, token, number).await;
        let member = joined.map_err(|error| format!("node {number} cannot join: {error}"))?;
        session::start(member, counters.clone()).await;
        Ok::<_, BoxError>(())
    };
    stream::iter(numbers).map(Ok).try_for_each_concurrent(CONCURRENT_JOINS, start).await
}

fn raise_file_limit(nodes: u16) -> Result<(), BoxError> {
    // One connection per node, the managers' limit of 256 tunnels, and a reserve.
    let needed = u64::from(nodes) + 320;
    let limit = getrlimit(Resource::Nofile);
    if limit.maximum.is_some_and(|maximum| maximum < needed) {
        return Err(format!("{nodes} nodes need {needed} open files: raise `ulimit -Hn`").into());
    }
    Ok(setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, ..limit })?)
}
