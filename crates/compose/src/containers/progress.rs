//! Reports what happens to the containers of a project, in Compose's wording.

use std::collections::{BTreeMap, BTreeSet};

use client::projects::ProjectState;
use model::{ServiceId, Task, TaskId, TaskState};

use crate::report::reporter::{StepDisplay, StepStatus};
use crate::session::Session;

/// The progress display of one command. It shows each step of a container only once.
pub struct Progress {
    display: Box<dyn StepDisplay>,
    shown: BTreeSet<(String, String)>,
}

impl Progress {
    /// Opens a display on the session's reporter.
    pub fn new(session: &Session) -> Self {
        Self::with_display(session.reporter().display())
    }

    pub(crate) fn with_display(display: Box<dyn StepDisplay>) -> Self {
        Self { display, shown: BTreeSet::new() }
    }

    /// Stops updating earlier lines in place, because other output follows.
    pub fn stop_redrawing(&mut self) {
        self.display.stop_redrawing();
    }

    pub(crate) fn working(&mut self, container: &str, text: &str) {
        self.show(container, text, StepStatus::Working);
    }

    pub(crate) fn done(&mut self, container: &str, text: &str) {
        self.show(container, text, StepStatus::Done);
    }

    pub(crate) fn failed(&mut self, container: &str, reason: &str) {
        self.show(container, &format!("Error {reason}"), StepStatus::Failed);
    }

    fn show(&mut self, container: &str, text: &str, status: StepStatus) {
        if self.shown.insert((container.to_owned(), text.to_owned())) {
            self.display.step(container, text, status);
        }
    }
}

/// The containers of some services before a change. Comparing later snapshots with them shows which containers are
/// created, recreated and removed.
#[derive(Debug, Default)]
pub(crate) struct Baseline(BTreeMap<(ServiceId, u32), Vec<(TaskId, String)>>);

impl Baseline {
    /// Records the tasks of the services with these keys.
    pub fn new(view: &ProjectState, keys: &[String]) -> Self {
        let mut baseline = Self::default();
        for task in view.tasks_of_keys(keys).filter(|task| task.is_live()) {
            baseline.0.entry((task.service, task.slot)).or_default().push((task.id, task.name.clone()));
        }
        baseline
    }

    /// Shows the steps that lead from the baseline to `view`. A snapshot can skip states, so the earlier steps of a
    /// container are filled in.
    pub fn report(&self, view: &ProjectState, keys: &[String], progress: &mut Progress) {
        let tasks: BTreeMap<TaskId, &Task> = view.tasks.iter().map(|task| (task.id, task)).collect();
        for ((service, slot), before) in &self.0 {
            let stays = view.services.iter().any(|it| it.id == *service && !it.removing && it.has_slot(*slot));
            for (id, name) in before {
                match tasks.get(id) {
                    Some(task) if task.is_live() || stays && task.run.is_some() => {}
                    Some(_) if stays => progress.working(name, "Recreate"),
                    None if stays => {}
                    task => report_removal(name, task.copied(), progress),
                }
            }
        }

        for task in
            view.tasks_of_keys(keys).filter(|task| task.is_live() && task.predecessor.is_none() && task.run.is_none())
        {
            let (begun, done) = match self.0.get(&(task.service, task.slot)) {
                Some(before) if before.iter().any(|(id, _)| *id == task.id) => continue,
                Some(_) => ("Recreate", "Recreated"),
                None => ("Creating", "Created"),
            };
            progress.working(&task.name, begun);
            if task.status.state >= TaskState::Ready && task.status.state != TaskState::Rejected {
                progress.done(&task.name, done);
            }
        }
        report_awaited_volumes(view, keys, progress);
    }
}

/// Shows which containers wait for a volume. Unlike the other waits for a node, this one may need the user.
fn report_awaited_volumes(view: &ProjectState, keys: &[String], progress: &mut Progress) {
    for task in view.tasks_of_keys(keys).filter(|task| task.is_live() && task.node.is_none()) {
        if let Some(reason) = view.waiting.get(&task.id).filter(|reason| reason.contains("volume ")) {
            progress.working(&task.name, &format!("Waiting: {reason}"));
        }
    }
}

/// Shows how far the removal of a container has progressed. `task` is `None` once the task is deleted.
fn report_removal(name: &str, task: Option<&Task>, progress: &mut Progress) {
    progress.working(name, "Stopping");
    if task.is_none_or(|task| task.status.state.is_terminal()) {
        progress.done(name, "Stopped");
        progress.working(name, "Removing");
    }
    if task.is_none() {
        progress.done(name, "Removed");
    }
}
