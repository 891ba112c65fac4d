//! The `Stats` RPC, which reports container resource usage once per second.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::node as wire;
use model::{ContainerId, NetworkMode};
use tokio::sync::mpsc;
use tokio_stream::wrappers::ReceiverStream;
use tonic::Status;

use super::{NodeService, ResponseStream, blocking};
use crate::containers::ContainerManager;
use crate::stats::{HostSample, Reader, Sample};

/// The sampling interval, the same as Docker's.
const PERIOD: Duration = Duration::from_secs(1);

/// The previous sample's CPU counters, from which usage is computed.
#[derive(Debug, Default)]
struct PreviousSample {
    host: HostSample,
    cpu: BTreeMap<ContainerId, u64>,
}

pub async fn stats(
    service: &NodeService,
    request: wire::StatsRequest,
) -> Result<ResponseStream<wire::StatsResponse>, Status> {
    for name in &request.containers {
        service.resolve(name)?;
    }

    let service = service.clone();
    let (sender, receiver) = mpsc::channel(1);
    tokio::spawn(async move {
        let done = serve(&service, &request, &sender).await;
        if let Err(status) = done {
            // The client may have disconnected.
            let _ = sender.send(Err(status)).await;
        }
    });
    Ok(ReceiverStream::new(receiver))
}

async fn serve(
    service: &NodeService,
    request: &wire::StatsRequest,
    sender: &mpsc::Sender<Result<wire::StatsResponse, Status>>,
) -> Result<(), Status> {
    let mut ticks = tokio::time::interval(PERIOD);
    ticks.set_missed_tick_behavior(tokio::time::MissedTickBehavior::Delay);
    let mut before = PreviousSample::default();
    let mut reader = Reader::default();
    let mut first = !request.details;
    loop {
        tokio::select! {
            _ = ticks.tick() => {}
            () = sender.closed() => return Ok(()),
        }
        let wanted = selected_containers(service, request);
        let own = service.containers().clone();
        let details = request.details;
        let state = (before, reader);
        let (reply, state) = blocking("reading counters", move || Ok(read(&own, &wanted, details, state))).await?;
        (before, reader) = state;

        // Without details, the first sample is not sent, because there is no previous one to compare it with.
        if !std::mem::take(&mut first) && (sender.send(Ok(reply)).await.is_err() || request.once) {
            return Ok(());
        }
    }
}

/// Returns the requested containers that still exist. If none were requested, returns the running containers, or all
/// containers if `all` is set.
fn selected_containers(service: &NodeService, request: &wire::StatsRequest) -> Vec<ContainerId> {
    let visible = service.visible();
    if request.containers.is_empty() {
        return visible.among(service.containers().ids(request.all));
    }
    // A client must not multiply the work by repeating a name.
    let mut seen = BTreeSet::new();
    request.containers.iter().filter_map(|name| visible.resolve(name).ok()).filter(|id| seen.insert(*id)).collect()
}

fn read(
    containers: &ContainerManager,
    wanted: &[ContainerId],
    details: bool,
    (before, mut reader): (PreviousSample, Reader),
) -> (wire::StatsResponse, (PreviousSample, Reader)) {
    let host = reader.host();
    let mut now = PreviousSample { host, cpu: BTreeMap::new() };
    let mut reply = wire::StatsResponse {
        system_cpu: host.cpu,
        system_cpu_before: before.host.cpu,
        cpus: host.cpus,
        memory: host.memory,
        containers: Vec::new(),
    };

    for id in wanted {
        let Some((name, running, members, mode)) = containers.stats_target(*id) else { continue };
        let network = running.filter(|_| mode != NetworkMode::Host);
        let details = (details && running.is_some()).then(|| reader.details(members.cgroup(), network));
        let sample = match running {
            Some(_) => reader.container(&members, network),
            None => Sample::default(),
        };
        now.cpu.insert(*id, sample.usage.cpu);
        let earlier = before.cpu.get(id).copied().unwrap_or(sample.usage.cpu);
        reply.containers.push(wire::ContainerUsage { details, ..usage(*id, name, running.is_some(), sample, earlier) });
    }

    reader.finish();
    (reply, (now, reader))
}

fn usage(id: ContainerId, name: String, running: bool, sample: Sample, cpu_before: u64) -> wire::ContainerUsage {
    let Sample { usage, received, sent } = sample;
    let cgroup::usage::Usage { cpu, memory, inactive_file, memory_limit, pids, block_read, block_written } = usage;
    wire::ContainerUsage {
        id: id.to_string(),
        name,
        running,
        cpu,
        cpu_before,
        memory,
        inactive_file,
        memory_limit,
        pids,
        received,
        sent,
        block_read,
        block_written,
        details: None,
    }
}
