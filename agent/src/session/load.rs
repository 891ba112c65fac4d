//! Reports the load of autoscaled services to the manager that owns them.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use api::dispatcher::AgentMessage;
use api::dispatcher::agent_message::Message as ToManager;
use model::load::{LoadReport, REPORT_ENTRIES_MAX, REPORT_INTERVAL, TaskLoad};
use model::{Assignments, ContainerId, ServiceId, TaskId};
use tokio::sync::mpsc;
use tokio::time::{Instant, sleep, timeout_at};

use super::protocol::send;
use super::{ManagerUpdates, Session};
use crate::containers::ContainerManager;
use crate::offload::blocking;
use crate::stats::Reader;
use crate::{Error, Result};

/// The shortest time between two reports, however often requests begin to wait.
const REPORT_PAUSE: Duration = Duration::from_millis(10);

/// The counters of one container.
struct Counters {
    at: Instant,
    task: TaskId,
    cpu_nanos: u64,
    memory_bytes: u64,
}

/// The counters of the running containers, keyed by container and PID, because a restart resets them.
type Sample = BTreeMap<(ContainerId, u32), Counters>;

impl Session {
    /// Sends load reports while this session's assignments have an autoscaled service.
    pub(super) async fn report_load(&self, outgoing: &mpsc::Sender<AgentMessage>) -> Result<()> {
        let is_needed = |updates: &Option<ManagerUpdates>| {
            let mut endpoints = updates.iter().flat_map(|it| it.part(self.source).assignments.endpoints.values());
            endpoints.any(|endpoint| endpoint.reports_usage || endpoint.route_state.counts_requests)
        };

        let mut assigned = self.assigned.subscribe();
        let mut previous = Sample::new();
        while assigned.wait_for(is_needed).await.is_ok() {
            let tasks = sampled_tasks(&self.last_assignments());
            let containers = self.containers.clone();
            let sample = blocking("measuring load", move || Ok(take_sample(&containers, &tasks))).await?;

            self.report_interval(outgoing, task_loads(&previous, &sample)).await?;
            previous = sample;
        }
        Err(Error::Session("the agent is shutting down".into()))
    }

    /// Sends one report, and another whenever requests begin to wait, until the next sample is due.
    async fn report_interval(
        &self,
        outgoing: &mpsc::Sender<AgentMessage>,
        tasks: BTreeMap<TaskId, TaskLoad>,
    ) -> Result<()> {
        let end = Instant::now() + REPORT_INTERVAL;
        while Instant::now() < end {
            let services = counted_services(&self.last_assignments());
            let reading = self.proxy.load(&services).await;
            let report = LoadReport { tasks: tasks.clone(), services: reading.services.clone() };
            send(outgoing, ToManager::LoadReport(report.into())).await?;

            sleep(REPORT_PAUSE).await;
            let _ = timeout_at(end, reading.new_demand()).await;
        }
        Ok(())
    }
}

fn sampled_tasks(assigned: &Assignments) -> BTreeSet<TaskId> {
    let is_sampled = |service: ServiceId| assigned.endpoints.get(&service).is_some_and(|it| it.reports_usage);
    let tasks = assigned.tasks.values().filter(|task| task.is_live() && is_sampled(task.service));
    tasks.map(|task| task.id).take(REPORT_ENTRIES_MAX).collect()
}

fn counted_services(assigned: &Assignments) -> BTreeSet<ServiceId> {
    let counted = assigned.endpoints.values().filter(|endpoint| endpoint.route_state.counts_requests);
    counted.map(|endpoint| endpoint.service).take(REPORT_ENTRIES_MAX).collect()
}

/// Reads the counters of all running containers of `tasks`. Blocks.
fn take_sample(containers: &ContainerManager, tasks: &BTreeSet<TaskId>) -> Sample {
    let mut reader = Reader::default();
    let read = |(id, task): (ContainerId, TaskId)| {
        let (_, pid, members, _) = containers.stats_target(id)?;
        let key = (id, pid?);
        let usage = reader.container(&members, None).usage;
        reader.finish();

        let memory_bytes = usage.memory.saturating_sub(usage.inactive_file);
        // Files that cannot be read give zeros.
        let is_known = usage.memory > 0 || usage.cpu > 0;
        is_known.then(|| (key, Counters { at: Instant::now(), task, cpu_nanos: usage.cpu, memory_bytes }))
    };

    containers.containers_of(tasks).into_iter().filter_map(read).collect()
}

/// Adds up the load of the containers that are in both samples.
fn task_loads(before: &Sample, after: &Sample) -> BTreeMap<TaskId, TaskLoad> {
    let mut loads: BTreeMap<TaskId, TaskLoad> = BTreeMap::new();
    for (key, now) in after {
        let Some(earlier) = before.get(key).filter(|earlier| earlier.cpu_nanos <= now.cpu_nanos) else { continue };
        let nano_cpus = (now.cpu_nanos - earlier.cpu_nanos) as f64 / (now.at - earlier.at).as_secs_f64();

        let load = loads.entry(now.task).or_default();
        load.nano_cpus = load.nano_cpus.saturating_add(nano_cpus as u64);
        load.memory_bytes = load.memory_bytes.saturating_add(now.memory_bytes);
    }
    loads
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn load_sums_the_containers_of_a_task_and_is_unknown_after_a_restart() {
        let start = Instant::now();
        let sample = |seconds: u64, last_pid: u32| {
            let at = start + Duration::from_secs(seconds);
            Sample::from([(1, 1, 1), (2, 2, 1), (3, last_pid, 2)].map(|(container, pid, task)| {
                let task = TaskId::from_random(task);
                let counters = Counters { at, task, cpu_nanos: 100 * seconds, memory_bytes: seconds };
                ((ContainerId::from_random([container; 32]), pid), counters)
            }))
        };

        let expected = (TaskId::from_random(1), TaskLoad { nano_cpus: 200, memory_bytes: 6 });
        assert_eq!(task_loads(&sample(1, 3), &sample(3, 4)), BTreeMap::from([expected]));
    }
}
