//! Benchmark of Raft commit throughput. `commits SOCKET CLIENTS SECONDS` prints how many configs per second the daemon
//! creates, with each client sending one request at a time.

use std::path::PathBuf;
use std::time::{Duration, Instant};

use api::client::{Endpoint, connect};
use api::control::CreateConfigRequest;
use api::control::control_client::ControlClient;
use api::types::ConfigSpec;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

// Use a single thread, to leave the CPUs to the cluster under test.
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [socket, clients, seconds] = arguments.as_slice() else {
        return Err("usage: commits SOCKET CLIENTS SECONDS".into());
    };
    let clients: u32 = clients.parse()?;
    let seconds: u64 = seconds.parse()?;
    let end = Instant::now() + Duration::from_secs(seconds);
    let writers: Vec<_> = (0..clients).map(|client| tokio::spawn(create_configs(socket.into(), client, end))).collect();
    let mut written = 0;
    for writer in writers {
        written += writer.await??;
    }

    println!("{}", written / seconds);
    Ok(())
}

/// Creates configs one at a time until `end`, and returns how many were created.
async fn create_configs(socket: PathBuf, client: u32, end: Instant) -> Result<u64, BoxError> {
    let mut control = ControlClient::new(connect(&Endpoint::Unix(socket)).await?);
    let mut written = 0;
    while Instant::now() < end {
        let name = format!("config-{}-{client}-{written}", std::process::id());
        let spec = ConfigSpec { name, data: b"x".to_vec(), ..ConfigSpec::default() };
        control.create_config(CreateConfigRequest { spec: Some(spec) }).await?;
        written += 1;
    }
    Ok(written)
}
