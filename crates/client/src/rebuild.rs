//! Starts and follows the rebuild of a cluster from a backup target. The managers do the work.

use std::time::{Duration, Instant};

use api::backup::{GetRebuildRequest, RebuildStatus, ResumeRebuildRequest};
use api::client::{Connection, status_message};
use api::swarm::RebuildRequest;
use tonic::Status;

const POLL_INTERVAL: Duration = Duration::from_millis(200);
/// How long the cluster may have no leader, or no node, before the client stops waiting.
const OUTAGE_MAX: Duration = Duration::from_secs(60);

/// Makes a blank node the first one of the rebuilt cluster, or continues the rebuild that it is part of.
pub async fn start(client: &mut Connection, request: RebuildRequest) -> Result<RebuildStatus, Status> {
    let resume = (!request.dry_run).then_some(ResumeRebuildRequest { nodes: request.nodes });
    let status = client.swarm.rebuild(request).await?.into_inner();
    if let Some(resume) = resume {
        client.backups.resume_rebuild(resume).await?;
    }
    Ok(status)
}

/// Returns the progress. Fails if the cluster was not rebuilt.
pub async fn status(client: &mut Connection) -> Result<RebuildStatus, Status> {
    Ok(client.backups.get_rebuild(GetRebuildRequest {}).await?.into_inner())
}

/// Reports the progress until whatever remains needs another node or the operator.
pub async fn follow(client: &mut Connection, mut report: impl FnMut(&RebuildStatus)) -> Result<RebuildStatus, Status> {
    let mut working_at = Instant::now();
    loop {
        let reason = match status(client).await {
            Ok(status) if status.awaited_nodes > 1 || status.places.iter().any(|place| place.successor.is_some()) => {
                report(&status);
                if !status.volumes.iter().any(|volume| volume.is_restoring) {
                    return Ok(status);
                }
                working_at = Instant::now();
                None
            }
            Ok(_) => Some("the first node has not connected to its manager".to_owned()),
            Err(error) => Some(status_message(&error)),
        };

        if let Some(reason) = reason.filter(|_| working_at.elapsed() > OUTAGE_MAX) {
            return Err(Status::unknown(format!("{reason}. The rebuild continues: repeat the command to follow it")));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}
