//! Decides which problems become alerts, when they have recovered, and what each target is sent. Pure.
//!
//! All waits are derived from the configured delay. They are measured in observed time, so neither a change of the
//! clock nor a suspended daemon makes a problem look lasting.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use model::backoff::exponential;
use model::{Alert, AlertFailure, AlertKind, AlertLog, AlertRecord, AlertTargetKind, Alerts, Timestamp};

use super::backlog::{Backlog, Refusals};

/// For how many delays a problem is remembered after it was last seen.
const MEMORY: u32 = 5;
/// How often a problem must appear to be reported, however briefly it lasts each time.
const FLAPPING_EPISODES: u32 = 3;
/// Within how many delays after a recovery the same problem is a relapse.
const RELAPSE_WINDOW: u32 = 60;
/// The longest wait for a recovery, in delays.
const RECOVERY_MAX: u32 = 30;
/// The longest pause after a successful delivery.
const PAUSE_MAX: Duration = Duration::from_secs(60);
/// The maximum numbers of firing alerts of one kind: in all, and for one node or stack.
pub const PER_KIND_MAX: usize = 30;
pub const PER_OWNER_MAX: usize = 10;
/// The numbers of resolved alerts to keep: those that every target has received, and the others.
const HISTORY_MAX: usize = 30;
const UNDELIVERED_MAX: usize = 200;

/// The inputs of one step.
#[derive(Clone, Copy)]
pub struct Round<'a> {
    /// Its log is ignored.
    pub settings: &'a Alerts,
    pub now: Timestamp,
    /// The time since the previous step.
    pub elapsed: Duration,
    /// Whether this manager leads the cluster and can change it.
    pub is_working: bool,
}

/// One delivery to one target. Its result must be passed to [`Tracker::finish`].
#[derive(Debug, Clone)]
pub struct Delivery {
    pub target: String,
    /// The only recipient, who has missed the records. `None` for all.
    pub recipient: Option<String>,
    pub records: Vec<AlertRecord>,
}

/// The log, and the timers that a new leader starts again.
#[derive(Default)]
pub struct Tracker {
    pub log: AlertLog,
    clock: Duration,
    steps: u64,
    sightings: BTreeMap<String, Sightings>,
    queues: BTreeMap<String, Queue>,
}

/// The recent history of one problem.
#[derive(Clone, Copy, Default)]
struct Sightings {
    first: Duration,
    last: Duration,
    last_step: u64,
    total: Duration,
    episodes: u32,
    critical_since: Option<Duration>,
}

#[derive(Default)]
struct Queue {
    is_busy: bool,
    last_attempt: Option<Duration>,
    failures: u32,
    backlog: Backlog,
}

impl Tracker {
    /// Continues the log of another leader.
    pub fn resume(log: AlertLog) -> Self {
        let sightings =
            log.firing().map(|it| (it.key.clone(), Sightings { episodes: 1, ..Sightings::default() })).collect();
        Self { sightings, log, ..Self::default() }
    }

    /// Takes the current problems, and returns the deliveries to start. Of several with one key, the first counts.
    pub fn step(&mut self, round: Round<'_>, found: Vec<Alert>) -> Vec<Delivery> {
        self.clock += round.elapsed;
        self.steps += 1;

        let mut excess: BTreeMap<AlertKind, BTreeSet<String>> = BTreeMap::new();
        for alert in found {
            let Some(record) = self.observe(round, alert) else { continue };
            if self.has_room(&record.alert) {
                self.log.records.push(record);
            } else if !round.settings.is_silenced(&record.alert, round.now) {
                excess.entry(record.alert.kind).or_default().insert(format!("{:.100}", record.alert.title));
            }
        }

        for (kind, titles) in excess {
            let title = format!("Too many {kind} alerts to report each one");
            let summary = self.observe(round, Alert::new(kind, "*", title, explain::names::list(titles)));
            self.log.records.extend(summary);
        }

        self.resolve(round);
        self.address(round);
        self.forget(round.settings);
        round.settings.targets.iter().filter_map(|(name, target)| self.deliver(round, name, target.kind)).collect()
    }

    /// Records the result of a delivery.
    pub fn finish(&mut self, delivery: Delivery, result: Result<Refusals, String>, now: Timestamp) {
        let Delivery { target, recipient, records } = delivery;
        let Some(queue) = self.queues.get_mut(&target) else { return };
        queue.is_busy = false;

        match (recipient, result) {
            (None, Err(error)) => {
                queue.failures = queue.failures.saturating_add(1);
                return self.set_failure(target, Some(error), now);
            }
            (None, Ok(refusals)) => {
                queue.failures = 0;
                queue.backlog.settle(&records, |recipient| !refusals.contains_key(recipient));
                for (recipient, error) in refusals {
                    queue.backlog.add(recipient, error, &records, self.clock);
                }
                self.mark_sent(&target, &records);
            }
            (Some(recipient), Err(error)) => queue.backlog.add(recipient, error, &records, self.clock),
            (Some(recipient), Ok(_)) => queue.backlog.settle(&records, |other| other == recipient),
        }

        let error = self.queues.get(&target).and_then(|queue| queue.backlog.error());
        self.set_failure(target, error, now);
    }

    fn set_failure(&mut self, target: String, error: Option<String>, now: Timestamp) {
        let earlier = self.log.failures.remove(&target);
        let since = earlier.map_or(now, |failure| failure.since);
        self.log.failures.extend(error.map(|error| (target, AlertFailure { since, error })));
    }

    fn mark_sent(&mut self, target: &str, records: &[AlertRecord]) {
        for record in &mut self.log.records {
            let sent = records.iter().find(|it| it.alert.key == record.alert.key && it.since == record.since);
            let Some(sent) = sent else { continue };

            record.notified.insert(target.to_owned());
            if sent.resolved_at == record.resolved_at && sent.alert.is_critical == record.alert.is_critical {
                record.pending.remove(target);
            } else {
                record.pending.insert(target.to_owned());
            }
        }
    }

    /// Notes that a problem exists. Returns a new record if it has lasted and is not firing yet.
    fn observe(&mut self, round: Round<'_>, alert: Alert) -> Option<AlertRecord> {
        let seen = self.count_sighting(&alert, round.elapsed)?;
        let delay = round.settings.delay;

        if let Some(record) = self.log.records.iter_mut().find(|it| it.is_firing() && it.alert.key == alert.key) {
            record.is_flapping |= seen.episodes > 1;
            let stays_critical = seen.critical_since.is_some_and(|since| self.clock - since >= delay);
            update(record, alert, stays_critical, round);
            return None;
        }

        let age = self.clock - seen.first;
        let has_lasted = seen.total >= delay || (seen.episodes >= FLAPPING_EPISODES && age >= delay);
        (has_lasted || alert.kind.is_immediate()).then(|| AlertRecord {
            alert,
            since: Timestamp(round.now.0.saturating_sub(i64::try_from(age.as_nanos()).unwrap_or(0))),
            resolved_at: Timestamp::NEVER,
            is_flapping: seen.episodes > 1,
            notified: BTreeSet::new(),
            pending: BTreeSet::new(),
        })
    }

    /// Returns the updated history of a problem, or `None` if this step has already seen it.
    fn count_sighting(&mut self, alert: &Alert, elapsed: Duration) -> Option<Sightings> {
        let new = Sightings { first: self.clock, ..Sightings::default() };
        let seen = self.sightings.entry(alert.key.clone()).or_insert(new);
        if seen.last_step == self.steps {
            return None;
        }

        if seen.episodes > 0 && seen.last_step + 1 == self.steps {
            seen.total += elapsed;
        } else {
            seen.episodes = seen.episodes.saturating_add(1);
        }
        seen.last = self.clock;
        seen.last_step = self.steps;
        seen.critical_since = alert.is_critical.then_some(seen.critical_since.unwrap_or(self.clock));
        Some(*seen)
    }

    /// Applies the limits, which keep one deployer or worker from displacing the alerts of others.
    fn has_room(&self, alert: &Alert) -> bool {
        let of_kind = || self.log.firing().filter(|it| it.kind == alert.kind);
        let node = alert.node_id();
        let of_owner = of_kind().filter(|it| it.node_id() == node && (node.is_some() || it.stack == alert.stack));
        of_kind().count() < PER_KIND_MAX && of_owner.count() < PER_OWNER_MAX
    }

    fn resolve(&mut self, round: Round<'_>) {
        let recovered =
            Vec::from_iter(self.log.records.iter().map(|it| it.is_firing() && self.has_recovered(round, it)));
        for (record, _) in self.log.records.iter_mut().zip(recovered).filter(|(_, has_recovered)| *has_recovered) {
            self.sightings.remove(&record.alert.key);
            record.resolved_at = round.now.max(record.since);

            // A manager that reached neither its peers nor a target was cut off, and the leader has reported that.
            if record.alert.kind == AlertKind::Quorum {
                record.pending.clear();
            }
            record.pending.extend(record.notified.iter().cloned());
        }
    }

    /// Returns whether a problem has stayed away for long enough. Each recent relapse doubles that time.
    fn has_recovered(&self, round: Round<'_>, record: &AlertRecord) -> bool {
        let delay = round.settings.delay;
        let earlier = self.log.records.iter().filter(|it| !it.is_firing() && it.alert.key == record.alert.key);
        let relapses = earlier.filter(|it| record.since.since(it.resolved_at) < delay * RELAPSE_WINDOW).count();

        let shortest = if record.is_flapping { delay * MEMORY } else { delay };
        let wait = exponential(shortest, delay * RECOVERY_MAX, u32::try_from(relapses).unwrap_or(u32::MAX));
        self.sightings.get(&record.alert.key).is_none_or(|seen| self.clock - seen.last >= wait)
    }

    /// Decides which targets need each record. A silence never holds back the recovery of an alert that was sent.
    fn address(&mut self, round: Round<'_>) {
        let receivers = receivers(round.settings);
        for record in &mut self.log.records {
            record.notified.retain(|name| receivers.contains(name));
            record.pending.retain(|name| receivers.contains(name));

            if round.settings.is_silenced(&record.alert, round.now) {
                record.pending.retain(|name| record.notified.contains(name));
            } else if record.is_firing() {
                record.pending.extend(receivers.difference(&record.notified).cloned());
            }
        }
    }

    fn forget(&mut self, settings: &Alerts) {
        self.queues.retain(|name, _| settings.targets.contains_key(name));
        self.log.failures.retain(|name, _| settings.targets.contains_key(name));
        self.sightings.retain(|key, seen| {
            self.clock - seen.last < settings.delay * MEMORY || self.log.firing().any(|alert| alert.key == *key)
        });

        for (is_delivered, limit) in [(true, HISTORY_MAX), (false, UNDELIVERED_MAX)] {
            let counts = |record: &AlertRecord| !record.is_firing() && record.pending.is_empty() == is_delivered;
            let mut excess = self.log.records.iter().filter(|record| counts(record)).count().saturating_sub(limit);
            self.log.records.retain(|record| {
                let is_dropped = excess > 0 && counts(record);
                excess -= usize::from(is_dropped);
                !is_dropped
            });
        }
        self.queues.values_mut().for_each(|queue| queue.backlog.trim(&self.log.records));
    }

    fn deliver(&mut self, round: Round<'_>, name: &str, kind: AlertTargetKind) -> Option<Delivery> {
        let is_heartbeat = kind == AlertTargetKind::Heartbeat;
        let queue = self.queues.entry(name.to_owned()).or_default();
        let usual = round.settings.delay.min(PAUSE_MAX);
        let pause = match queue.failures {
            0 => usual,
            failures => exponential(usual / 8, if is_heartbeat { usual } else { usual * 5 }, failures),
        };
        if queue.is_busy {
            return None;
        }

        // Alertmanager resolves an alert that is not sent again.
        let needs_refresh =
            |it: &AlertRecord| kind == AlertTargetKind::Alertmanager && it.is_firing() && it.notified.contains(name);
        // A manager that was cut off reaches its targets again when it finds the leader, which makes its alert wrong.
        let is_outdated = |it: &AlertRecord| {
            let is_seen = self.sightings.get(&it.alert.key).is_some_and(|seen| seen.last_step == self.steps);
            it.alert.kind == AlertKind::Quorum && it.is_firing() && !is_seen
        };
        let due =
            self.log.records.iter().filter(|it| it.pending.contains(name) && !is_outdated(it) || needs_refresh(it));
        let records = Vec::from_iter(due.cloned());
        let is_due = if is_heartbeat { round.is_working } else { !records.is_empty() };
        if is_due && queue.last_attempt.is_none_or(|at| self.clock - at >= pause) {
            queue.is_busy = true;
            queue.last_attempt = Some(self.clock);
            return Some(Delivery { target: name.to_owned(), recipient: None, records });
        }

        // The next delivery to all would repeat the records that are pending.
        let (recipient, records) = queue.backlog.due(&self.log.records, usual, self.clock).filter(|_| !is_due)?;
        queue.is_busy = true;
        Some(Delivery { target: name.to_owned(), recipient: Some(recipient), records })
    }
}

/// Updates a firing record, but only if it is about to be sent, because each change is a write to the Raft log.
fn update(record: &mut AlertRecord, alert: Alert, stays_critical: bool, round: Round<'_>) {
    if round.settings.is_silenced(&alert, round.now) {
        return;
    }

    let receivers = receivers(round.settings);
    let has_new_receiver = receivers.iter().any(|it| !record.notified.contains(it) && !record.pending.contains(it));
    if stays_critical && !record.alert.is_critical {
        record.alert = alert;
        record.pending = receivers;
    } else if has_new_receiver && (record.notified.is_empty() || alert.is_critical == record.alert.is_critical) {
        record.alert = alert;
    }
}

fn receivers(settings: &Alerts) -> BTreeSet<String> {
    let targets = settings.targets.iter().filter(|(_, target)| target.kind != AlertTargetKind::Heartbeat);
    targets.map(|(name, _)| name.clone()).collect()
}
