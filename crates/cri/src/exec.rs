//! Runs a command in a container.

use std::path::Path;
use std::time::Duration;

use agent::Node;
use agent::containers::MemberView;
use agent::pods::MemberState;
use agent::shim_client::{self, Event, SessionOutput};
use k8s_cri::v1 as wire;
use model::shim::ExecRequest;
use tokio::time::timeout;
use tonic::Status;

use crate::status::{Result, from_pods, required};

/// The most bytes of output that a response has. It stays below the size that the kubelet accepts.
const OUTPUT_MAX: usize = crate::MESSAGE_MAX - 1024;
/// How long the response waits for a command that is being killed.
const KILL_TIMEOUT: Duration = Duration::from_secs(5);
const KILL_POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Looks up a container that must be running.
pub fn running(node: &Node, id: &str) -> Result<MemberView> {
    let view = node.pods.member(id).map_err(from_pods)?;
    if MemberState::of(&view) != MemberState::Running {
        return Err(agent::Error::NotRunning { name: view.id.short() }.into());
    }
    Ok(view)
}

/// Returns the request for a command that runs like the container's own process, and has no input.
pub fn request(args: Vec<String>) -> Result<ExecRequest> {
    required("command", args.first().filter(|program| !program.is_empty()))?;
    Ok(ExecRequest {
        args,
        env: Vec::new(),
        cwd: None,
        user: None,
        additional_gids: Vec::new(),
        terminal: false,
        terminal_size: None,
        stdin: false,
        capabilities: None,
        no_new_privileges: None,
        privileged: false,
        kill_on_disconnect: true,
    })
}

/// Runs a command to its end. It is killed with its descendants after its timeout, or if the client gives up.
pub async fn run(node: &Node, sync: wire::ExecSyncRequest) -> Result<wire::ExecSyncResponse> {
    let bundle = node.containers.bundle(running(node, &sync.container_id)?.id);
    let (mut session, pid) = shim_client::exec(&bundle, request(sync.cmd)?).await.map_err(agent::Error::from)?;

    let seconds = u64::try_from(sync.timeout).ok().filter(|seconds| *seconds > 0).unwrap_or(u64::MAX);
    if let Ok(finished) = timeout(Duration::from_secs(seconds), collect(&mut session.output)).await {
        return finished;
    }

    // The next probe must not meet this one.
    drop(session);
    let _ = timeout(KILL_TIMEOUT, wait_for_end(&bundle, pid)).await;
    Err(Status::deadline_exceeded(format!("the command did not finish within {seconds} s")))
}

/// Waits until the shim has reaped an exec, which ends after its descendants.
async fn wait_for_end(bundle: &Path, pid: i32) {
    while shim_client::state(bundle).await.is_ok_and(|state| state.execs.contains(&pid)) {
        tokio::time::sleep(KILL_POLL_INTERVAL).await;
    }
}

async fn collect(output: &mut SessionOutput) -> Result<wire::ExecSyncResponse> {
    let mut response = wire::ExecSyncResponse::default();
    loop {
        let room = OUTPUT_MAX - response.stdout.len() - response.stderr.len();
        match output.next().await.map_err(agent::Error::from)? {
            Some(Event::Stdout(bytes)) => response.stdout.extend_from_slice(&bytes[..room.min(bytes.len())]),
            Some(Event::Stderr(bytes)) => response.stderr.extend_from_slice(&bytes[..room.min(bytes.len())]),
            Some(Event::Exit { code, .. }) => return Ok(wire::ExecSyncResponse { exit_code: code.into(), ..response }),
            Some(Event::Refused(failure)) => return Err(Status::unknown(failure.message)),
            Some(Event::Dropped { .. }) | None => return Err(container_stopped()),
        }
    }
}

/// Returns the error for a command that has ended without an exit code.
pub fn container_stopped() -> Status {
    Status::aborted("the container stopped, which terminated the command")
}
