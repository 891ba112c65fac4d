//! Reports the results of a stack's builds. On a terminal, the images that come from the same steps share a line.

use std::time::{Duration, Instant};

use compose::build::has_same_steps;
use compose::stack_build::Target;

use crate::output::options::{self, Style};
use crate::output::progress;
use crate::output::screen::{self, Mark, Priority, Row};

/// What a build means for the stack.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Outcome {
    /// The stack already runs the image.
    Unchanged,
    Built,
}

/// The images of one deployment.
pub struct ImageReport {
    style: Style,
    builds: Vec<SharedBuild>,
    /// When the build of the current image began.
    started_at: Instant,
}

/// The images that come from the same steps.
struct SharedBuild {
    images: Vec<String>,
    outcome: Outcome,
    time: Duration,
}

impl ImageReport {
    /// Creates a report on `targets`, which must be built in this order. It shows nothing if `quiet` is set.
    pub fn new(targets: &[Target], quiet: bool) -> Self {
        let mut builds = Vec::new();
        for (index, target) in targets.iter().enumerate() {
            let is_same = |other: &&Target| has_same_steps(&other.config, &target.config);
            if targets[..index].iter().any(|other| is_same(&other)) {
                continue;
            }

            let images = targets.iter().filter(is_same).map(|other| other.config.image.clone()).collect();
            builds.push(SharedBuild { images, outcome: Outcome::Unchanged, time: Duration::ZERO });
        }

        let style = if quiet { Style::Quiet } else { options::style() };
        Self { style, builds, started_at: Instant::now() }
    }

    /// Reports that the image is being copied to the managers.
    pub fn distributing(&self, image: &str) {
        if matches!(self.style, Style::Plain | Style::Json) {
            progress::working("Image", image, "Distributing");
        }
    }

    /// Reports that the managers have the image.
    pub fn done(&mut self, image: &str, outcome: Outcome) {
        let time = std::mem::replace(&mut self.started_at, Instant::now()).elapsed();
        let Some(build) = self.builds.iter_mut().find(|build| build.images.iter().any(|it| it == image)) else {
            return;
        };
        build.outcome = build.outcome.max(outcome);
        build.time += time;

        match self.style {
            Style::Tty if build.images.last().is_some_and(|last| last == image) => screen::print_row(&build.row()),
            Style::Tty | Style::Quiet => {}
            Style::Plain | Style::Json => progress::done("Image", image, outcome.as_str()),
        }
    }
}

impl Outcome {
    fn as_str(self) -> &'static str {
        match self {
            Self::Unchanged => "Unchanged",
            Self::Built => "Built",
        }
    }
}

impl SharedBuild {
    fn row(&self) -> Row {
        let names = Vec::from_iter(self.images.iter().map(|image| image.strip_suffix(":latest").unwrap_or(image)));
        let noun = if names.len() == 1 { "image" } else { "images" };
        Row {
            priority: Priority::Finished,
            mark: Some(Mark::Done),
            text: format!("{} {noun} {}", self.outcome.as_str(), names.join(", ")),
            suffix: format!("  {:.1}s", self.time.as_secs_f64()),
        }
    }
}
