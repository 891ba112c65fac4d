//! Tests that power cuts at random moments lose nothing that was acknowledged.
//!
//! `ORCA_CUTS` is the number of cuts. `ORCA_SEED` fixes the workloads and the delay of each, but not the guest's speed.

mod checks;
mod workload;

use std::path::Path;
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use testkit::{Guest, Random, Switch, Wait};

use super::guest::{OUTSIDE, guests_with_orca};
use crate::registry::images::{Compression, RegistryContent};
use crate::registry::server::Server;
use checks::check_workloads;
use workload::{Kind, Workload, file, script};

const WAIT: Wait = Wait::every_millis(2).for_secs(240);
const CUTS_PER_DISK_CHECK: u64 = 10;
/// The allowed growth in KiB of each figure of `disk_use`. The data directory also has the Raft and audit logs.
const MAX_GROWTH_KIB: [(&str, u64); 2] = [("objects", 16 << 10), ("data directory", 128 << 10)];
/// From this many cuts, both the creation and the removal of each kind must have been interrupted.
const FULL_CAMPAIGN: u64 = 200;

/// Starts a registry that has an image `pull-NUMBER` with its own layers for every number.
fn start_registry(switch: &Switch) -> Server {
    let latest = Mutex::new((0, RegistryContent::default()));
    Server::start_in(&switch.network(), &format!("{OUTSIDE}:0"), move |request| {
        let mut latest = latest.lock().unwrap();
        let number = request.path.split('/').find_map(|part| part.strip_prefix("pull-")?.parse::<u64>().ok());
        if let Some(number) = number.filter(|number| *number != latest.0) {
            let mut content = RegistryContent::default();
            let image = content.image("linux/amd64", &[&file(number, 0), &file(number, 1)], Compression::Gzip);
            content.tag("latest", &image);
            *latest = (number, content);
        }
        latest.1.respond(request)
    })
}

struct Campaign {
    guest: Guest,
    switch: Arc<Switch>,
    workloads: Vec<Workload>,
    seed: u64,
    cut: u64,
}

impl Campaign {
    fn start(seed: u64) -> Self {
        let (switch, [guest]) = guests_with_orca::<1>();
        guest.run(&format!("echo registry={} >registry", start_registry(&switch).address));
        guest.upload(&Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/package/power_cuts/operations.sh"));
        guest.run(&script(&format!("set_up {}", guest.address())));

        Self { guest, switch, workloads: Kind::ALL.map(Workload::new).into(), seed, cut: 1 }
    }

    /// Has every action of every kind acknowledged, and then starts all workloads, so that one cut exercises them all.
    fn run_all(&mut self) {
        for workload in &mut self.workloads {
            WAIT.until(&format!("the first {:?} operations succeed", workload.kind), || {
                workload.start(&self.guest);
                workload.poll_and_count();
                workload.counts.values().all(|counts| counts.acknowledged > 0)
            });
        }

        for workload in &mut self.workloads {
            workload.start(&self.guest);
        }
        std::thread::sleep(Duration::from_millis(200));
    }

    /// Runs some workloads until a random moment, or until the next acknowledgement of one of them after that moment.
    fn run_some(&mut self, random: &mut Random) {
        // Each sync also saves the changes of other workloads, so a missing one shows best when few of them run.
        let percent = random.pick(&[0, 40, 70, 100]).unwrap();
        let focus = random.pick(&Kind::ALL).unwrap();
        let active: Vec<Kind> = Kind::ALL.into_iter().filter(|kind| random.chance(percent) || *kind == focus).collect();
        let awaits_acknowledgement = random.chance(35);
        let deadline = Instant::now() + random.millis(20, 900);

        WAIT.until(&format!("a {focus:?} operation succeeds"), || {
            let is_due = Instant::now() >= deadline;
            for workload in self.workloads.iter_mut().filter(|workload| active.contains(&workload.kind)) {
                if workload.poll_and_count() && workload.kind == focus && is_due {
                    return true;
                }
                workload.start(&self.guest);
            }
            is_due && !awaits_acknowledgement
        });

        if random.chance(40) {
            // Syncing a new file commits the journal, and with it the names of other files, but not their data.
            self.guest.run("rm -f other; echo >other; sync other");
        }
        for workload in &mut self.workloads {
            workload.poll_and_count();
        }
    }

    /// Cuts the power, boots, and checks the guest before and after repeating the interrupted operations.
    fn cut_and_check(&mut self) {
        self.guest.cut_power();
        self.workloads.iter_mut().for_each(Workload::interrupt);
        self.guest.power_on();

        let listing = self.check(&Kind::ALL);
        let pending = self.workloads.iter().filter(|workload| workload.pending.is_some());
        let interrupted: Vec<Kind> = pending.map(|workload| workload.kind).collect();
        for workload in &mut self.workloads {
            workload.repeat(&self.guest, &listing);
        }

        for workload in self.workloads.iter_mut().filter(|workload| workload.pending.is_some()) {
            WAIT.until(&format!("the repeated `{}` succeeds", workload.call().unwrap()), || workload.poll().is_some());
        }
        self.check(&interrupted);
        assert_eq!(self.guest.run(&script("daemon_problems")), "", "the daemon reports problems");
    }

    fn check(&self, kinds: &[Kind]) -> String {
        let workloads: Vec<_> = self.workloads.iter().filter(|workload| kinds.contains(&workload.kind)).collect();
        check_workloads(&self.switch, &self.guest, &workloads)
    }

    fn pending_calls(&self) -> Vec<String> {
        self.workloads.iter().filter_map(Workload::call).collect()
    }

    fn disk_use(&self) -> Vec<u64> {
        self.guest.run(&script("disk_use")).lines().map(|line| line.parse().unwrap()).collect()
    }

    fn check_disk_use(&self, baseline: &[u64]) {
        for ((now, first), (what, limit)) in self.disk_use().into_iter().zip(baseline).zip(MAX_GROWTH_KIB) {
            assert!(now <= first + limit, "the disk use of the {what} grew from {first} KiB to {now} KiB");
        }
    }

    /// Prints the counts, and fails if a kind of operation was not exercised.
    fn report(&self) {
        let mut missed = Vec::new();
        eprintln!("operation         acknowledged  in flight");
        for workload in &self.workloads {
            let was_interrupted = workload.counts.values().any(|counts| counts.in_flight > 0);
            for (action, counts) in &workload.counts {
                let operation = format!("{:?} {action:?}", workload.kind).to_lowercase();
                eprintln!("{operation:<17} {:>12} {:>10}", counts.acknowledged, counts.in_flight);

                if counts.acknowledged == 0 || !was_interrupted || (self.cut >= FULL_CAMPAIGN && counts.in_flight == 0)
                {
                    missed.push(operation);
                }
            }
        }
        assert!(missed.is_empty(), "these operations were not exercised: {missed:?}");
    }
}

impl Drop for Campaign {
    fn drop(&mut self) {
        if std::thread::panicking() {
            eprintln!("failed with seed {} at cut {}; pending: {:?}", self.seed, self.cut, self.pending_calls());
        }
    }
}

#[test]
fn nothing_acknowledged_is_lost() {
    let setting = |name: &str, default: u64| std::env::var(name).map_or(default, |value| value.parse().expect(name));
    let cuts = setting("ORCA_CUTS", 5);
    let seed = setting("ORCA_SEED", 1);
    let mut random = Random::new(seed);
    let mut campaign = Campaign::start(seed);
    let mut baseline = Vec::new();
    let started = Instant::now();

    for cut in 1..=cuts {
        campaign.cut = cut;
        match cut {
            1 => campaign.run_all(),
            _ => campaign.run_some(&mut random),
        }

        let in_flight = campaign.pending_calls().join(", ");
        eprintln!("seed {seed}, cut {cut}/{cuts} after {:.0?}, in flight: {in_flight}", started.elapsed());
        campaign.cut_and_check();

        if cut == 1 {
            baseline = campaign.disk_use();
        } else if cut.is_multiple_of(CUTS_PER_DISK_CHECK) || cut == cuts {
            campaign.check_disk_use(&baseline);
        }
    }

    eprintln!("KiB of the objects and the data directory: first {baseline:?}, last {:?}", campaign.disk_use());
    campaign.report();
}
