//! Overloads a manager with writes. `overload SOCKET REQUESTS` sends that many requests to create a config, all at
//! once. It prints JSON with the names of the acknowledged configs, and the number of errors by gRPC status code.
//! Refusals of an overloaded leader count as `Overloaded`, and are not retried.

use std::collections::BTreeMap;
use std::time::Duration;

use api::client::retry::is_transient;
use api::client::{Endpoint, connect};
use api::control::CreateConfigRequest;
use api::control::control_client::ControlClient;
use api::types::ConfigSpec;
use serde_json::json;
use tokio::task::JoinSet;
use tonic::Status;
use tonic::transport::Channel;

type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// Few enough that no request waits in the client for an HTTP/2 stream.
const REQUESTS_PER_CONNECTION: usize = 100;
const CONFIG_BYTES: usize = 1024;
const TIMEOUT: Duration = Duration::from_secs(60);

// Use a single thread, to leave the CPUs to the cluster under test.
#[tokio::main(flavor = "current_thread")]
async fn main() -> Result<(), BoxError> {
    let arguments: Vec<String> = std::env::args().skip(1).collect();
    let [socket, requests] = arguments.as_slice() else { return Err("usage: overload SOCKET REQUESTS".into()) };
    let requests: usize = requests.parse()?;
    let mut channels = Vec::new();
    for _ in 0..requests.div_ceil(REQUESTS_PER_CONNECTION) {
        channels.push(connect(&Endpoint::Unix(socket.into())).await?);
    }

    let writes: JoinSet<_> = (0..requests).zip(channels.into_iter().cycle()).map(create_config).collect();
    let mut acknowledged = Vec::new();
    let mut errors = BTreeMap::<String, usize>::new();
    let mut not_retryable = 0;
    for result in writes.join_all().await {
        match result {
            Ok(name) => acknowledged.push(name),
            Err(status) => {
                let kind = if api::overload::is_refusal(&status) {
                    "Overloaded".into()
                } else {
                    format!("{:?}", status.code())
                };
                *errors.entry(kind).or_default() += 1;
                not_retryable += usize::from(!is_transient(&status));
            }
        }
    }

    println!("{}", json!({ "acknowledged": acknowledged, "errors": errors, "not_retryable": not_retryable }));
    Ok(())
}

/// Creates a config and returns its name.
async fn create_config((number, channel): (usize, Channel)) -> Result<String, Status> {
    let name = format!("overload-{}-{number}", std::process::id());
    let spec = ConfigSpec { name: name.clone(), data: vec![b'x'; CONFIG_BYTES], ..ConfigSpec::default() };
    let mut control = ControlClient::new(channel);
    let response = tokio::time::timeout(TIMEOUT, control.create_config(CreateConfigRequest { spec: Some(spec) })).await;
    response.map_err(|_| Status::deadline_exceeded("no response"))??;
    Ok(name)
}
