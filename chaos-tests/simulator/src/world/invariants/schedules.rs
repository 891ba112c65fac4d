//! Each occurrence of a schedule is handled exactly once, the runs of a job never overlap, and a run in progress keeps
//! its tasks.

use std::collections::BTreeSet;
use std::time::Duration;

use manager::state::{Command, State};
use model::{RunState, Service, ServiceId, Task, Timestamp};

use super::{Invariant, Observation};
use crate::world::World;

/// Tracks the occurrences that were due, independently of the managers' own record.
#[derive(Debug, Default)]
pub struct Schedules {
    due: BTreeSet<(ServiceId, Timestamp)>,
}

impl Invariant for Schedules {
    fn check(&mut self, world: &World, observation: &Observation<'_>) -> Result<(), String> {
        let mut jobs = world.state().services.values().filter(|service| service.is_scheduled());
        match *observation {
            Observation::Entry { entry, .. } => {
                for command in &entry.commands {
                    let Command::AdvanceSchedule { service, step, .. } = command else { continue };
                    if step.is_due && (step.to > entry.now || !self.due.insert((*service, step.to))) {
                        return Err(format!("the occurrence at {} ran early or twice", step.to.to_rfc3339()));
                    }
                }
                jobs.try_for_each(|job| check_tasks(world.state(), job))
            }
            Observation::LeaderIdle => match jobs.find(|job| is_overdue(job, world.leader_wall_time())) {
                Some(job) => Err(format!("an occurrence of {} is overdue: {:?}", job.spec.name, job.runs)),
                None => Ok(()),
            },
            _ => Ok(()),
        }
    }
}

/// Returns whether the job had an occurrence in the last second, and nothing has been handled since.
fn is_overdue(job: &Service, now: Timestamp) -> bool {
    let timetable = job.spec.schedule.as_ref().and_then(|schedule| schedule.timetable().ok());
    let last = timetable.and_then(|it| it.at_or_before(now)).filter(|at| now.since(*at) < Duration::from_secs(1));
    let is_handled = |at| job.runs.handled.iter().any(|period| period.start <= now && period.end >= at);
    job.has_active_schedule() && last.is_some_and(|at| !is_handled(at))
}

fn check_tasks(state: &State, job: &Service) -> Result<(), String> {
    let is_active = |task: &&Task| task.node.is_some() && !task.status.state.is_terminal();
    let active: Vec<&Task> = state.tasks_of(job.id).filter(is_active).collect();
    if active.windows(2).any(|pair| pair[0].run != pair[1].run) {
        return Err(format!("two runs of {} overlap", job.spec.name));
    }
    let running = job.runs.in_state(RunState::Running).map(|run| run.number);
    match active.iter().find(|task| task.run == running && !task.is_live()) {
        Some(task) => Err(format!("{} was stopped during its run", task.name)),
        None => Ok(()),
    }
}
