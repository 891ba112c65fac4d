//! The service labels that hold Orca's own settings, for clients that know only Docker's format.
//!
//! Front ends copy the labels' settings into the spec, so the managers check them like any other setting.

#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};

use crate::confinement::{ADMIN_COMMANDS_LABEL, CONFINED_LABEL, SHARED_WITH_LABEL};
use crate::{
    BackupPolicy, CACHE_VOLUME_LABEL, CanaryConfig, ImageUpdates, POLICIES_MAX, ProbeKind, ProbeSpec, ProbeTest,
    Probes, RouteSpec, SHARED_VOLUME_LABEL, Schedule, ServiceSpec, StandbyPolicy, VolumeSettings,
};

/// Holds a value of `--route`. Further routes have the keys `io.orca.route.NAME`.
pub const ROUTE: &str = "io.orca.route";
/// The keys `io.orca.probe.KIND` hold values of `--probe-KIND`.
pub const PROBE: &str = "io.orca.probe";
/// Holds a value of `--endpoint`. Further endpoints have the keys `io.orca.endpoint.NAME`.
pub const ENDPOINT: &str = "io.orca.endpoint";
/// Holds a cron expression. The other settings have the keys `io.orca.schedule.SETTING`.
pub const SCHEDULE: &str = "io.orca.schedule";
/// Holds a value of `--update-canary`.
pub const CANARY: &str = "io.orca.canary";
/// Holds a value of `--autoscale`.
pub const AUTOSCALE: &str = crate::AUTOSCALE_LABEL;
/// Holds values of `--anti-affinity`, separated by semicolons.
pub const ANTI_AFFINITY: &str = "io.orca.anti-affinity";
/// Holds a value of `--ordered`.
pub const ORDERED: &str = "io.orca.ordered";
/// Holds a value of `--volume-backup`. Further volumes have the keys `io.orca.backup.NAME`.
pub const BACKUP: &str = "io.orca.backup";
/// Holds a value of `--volume-standby`. Further volumes have the keys `io.orca.standby.NAME`.
pub const STANDBY: &str = "io.orca.standby";
/// Holds the schedule of `x-orca-update`. The other settings have the keys `io.orca.update.SETTING`.
pub const UPDATE: &str = crate::UPDATE_LABEL;

/// Holds a value of `--fs-group`.
pub const FS_GROUP: &str = "io.orca.fs-group";

/// Why these labels have no effect on a container.
pub const SERVICES_ONLY: &str = "it applies only as a label of a swarm service (`service create --label`, or \
    `deploy.labels` in a stack); under `orca up`, use x-orca-routes, x-orca-probes, x-orca-schedule or x-orca-backup";

/// Orca's other labels that a service may have.
const OTHER_LABELS: [&str; 6] = [
    CONFINED_LABEL,
    ADMIN_COMMANDS_LABEL,
    crate::PUBLIC_PORTS_LABEL,
    SHARED_WITH_LABEL,
    CACHE_VOLUME_LABEL,
    SHARED_VOLUME_LABEL,
];

type Labels = BTreeMap<String, String>;

/// A label that is malformed or unknown, or that contradicts another setting.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid label {key}: {reason}")]
pub struct LabelError {
    pub key: String,
    pub reason: String,
}

fn invalid(key: &str, reason: impl Into<String>) -> LabelError {
    LabelError { key: key.to_owned(), reason: reason.into() }
}

fn contradiction(key: &str, setting: &str) -> LabelError {
    invalid(key, format!("a flag or an x-orca key sets {setting} differently; change or remove the label"))
}

/// Returns what follows `label` and a dot in `key`.
fn suffix<'a>(key: &'a str, label: &str) -> Option<&'a str> {
    key.strip_prefix(label)?.strip_prefix('.')
}

/// Returns whether `key` is `label`, with or without a suffix.
fn belongs_to(key: &str, label: &str) -> bool {
    key == label || suffix(key, label).is_some()
}

/// Returns whether the label `key` holds a route.
pub fn is_route(key: &str) -> bool {
    belongs_to(key, ROUTE)
}

/// Returns whether the label `key` holds a setting, such as a route, a probe or a part of a schedule.
pub fn is_setting(key: &str) -> bool {
    [CANARY, AUTOSCALE, ANTI_AFFINITY, ORDERED, FS_GROUP].contains(&key)
        || [ROUTE, ENDPOINT, PROBE, SCHEDULE, BACKUP, STANDBY, UPDATE].into_iter().any(|label| belongs_to(key, label))
}

/// Returns a warning if the `labels` of a container include one that only a service can use.
pub fn container_warning(labels: &Labels) -> Option<String> {
    let key = labels.keys().find(|key| is_setting(key))?;
    Some(format!("the container label {key} has no effect: {SERVICES_ONLY}"))
}

/// Each policy and the key of its label, by the volume's name.
type Policies<T> = BTreeMap<String, (String, T)>;

fn add_policy<T>(policies: &mut Policies<T>, key: &str, volume: &str, policy: T) -> Result<(), String> {
    match policies.insert(volume.to_owned(), (key.to_owned(), policy)) {
        Some((other, _)) => Err(format!("the label {other} also applies to volume {volume}; remove one of them")),
        // Each label searches the mounts, so stop before the work becomes quadratic.
        None if policies.len() > POLICIES_MAX => Err(format!("at most {POLICIES_MAX} volumes can have such a label")),
        None => Ok(()),
    }
}

/// Adds the probe of one label to `probes`.
fn add_probe(probes: &mut Probes, kind: &str, value: &str) -> Result<(), String> {
    let kind: ProbeKind = kind.parse()?;
    let probe = ProbeSpec::parse(kind, value)?;
    if matches!(&probe.test, ProbeTest::Http(http) if !http.headers.is_empty()) {
        return Err(format!("every viewer can read a label, so set headers with --probe-{kind} or x-orca-probes"));
    }

    probes.insert(kind, probe);
    Ok(())
}

/// Checks that `actual` has the probes of the labels.
fn check_probes(labelled: &Probes, actual: &Probes) -> Result<(), LabelError> {
    match labelled.iter().find(|(kind, probe)| actual.get(*kind) != Some(*probe)) {
        Some((kind, _)) => Err(contradiction(&format!("{PROBE}.{kind}"), &format!("the {kind} probe"))),
        None => Ok(()),
    }
}

/// The settings that the labels of a service hold.
#[derive(Default)]
struct Settings {
    /// Each route and the key of its label, by the route's name.
    routes: BTreeMap<String, (String, RouteSpec)>,
    probes: Probes,
    /// Each endpoint and the key of its label, by the endpoint's first name.
    endpoints: BTreeMap<String, (String, crate::NamedEndpoint)>,
    schedule: Option<Schedule>,
    canary: Option<CanaryConfig>,
    autoscale: Option<crate::Autoscale>,
    anti_affinity: Vec<crate::AntiAffinity>,
    ordered: Option<bool>,
    backups: Policies<BackupPolicy>,
    standbys: Policies<StandbyPolicy>,
    fs_group: Option<u32>,
}

impl Settings {
    fn parse(spec: &ServiceSpec) -> Result<Self, LabelError> {
        let mut settings = Self::default();
        // The keys are sorted, so a schedule precedes its settings.
        for (key, value) in spec.labels.iter().filter(|(key, _)| key.starts_with("io.orca.")) {
            settings.set(key, value, spec).map_err(|reason| invalid(key, reason))?;
        }

        if let Some(Err(error)) = settings.schedule.as_ref().map(Schedule::validate) {
            let key = if error.key == "cron" { SCHEDULE.to_owned() } else { format!("{SCHEDULE}.{}", error.key) };
            return Err(invalid(&key, error.reason));
        }
        Ok(settings)
    }

    fn set(&mut self, key: &str, value: &str, spec: &ServiceSpec) -> Result<(), String> {
        if is_route(key) {
            let route = value.parse::<RouteSpec>().map_err(|error| error.reason)?;
            if let Some((other, route)) = self.routes.insert(route.name(), (key.to_owned(), route)) {
                return Err(format!("the label {other} also sets the route {}; remove one of them", route.name()));
            }
        } else if let Some(kind) = suffix(key, PROBE) {
            add_probe(&mut self.probes, kind, value)?;
        } else if belongs_to(key, ENDPOINT) {
            let endpoint = value.parse::<crate::NamedEndpoint>()?;
            if let Some((other, _)) = self.endpoints.insert(endpoint.name().to_owned(), (key.to_owned(), endpoint)) {
                return Err(format!("the label {other} sets the same endpoint; remove one of them"));
            }
        } else if key == SCHEDULE {
            self.schedule = Some(Schedule::new(value));
        } else if let Some(setting) = suffix(key, SCHEDULE) {
            let schedule = self.schedule.as_mut().filter(|_| setting != "cron");
            schedule
                .ok_or_else(|| format!("the label {SCHEDULE} must hold the cron expression"))?
                .set(setting, value)?;
        } else if key == AUTOSCALE {
            self.autoscale = Some(value.parse()?);
        } else if key == ANTI_AFFINITY {
            let rules: Result<_, crate::PlacementError> =
                value.split(';').map(str::parse::<crate::AntiAffinity>).collect();
            self.anti_affinity = rules.map_err(|error| error.to_string())?;
        } else if key == ORDERED {
            self.ordered = Some(value.parse().map_err(|_| "expected true or false")?);
        } else if key == CANARY {
            self.canary = Some(CanaryConfig::default().edited(value)?);
        } else if belongs_to(key, BACKUP) {
            let given = VolumeSettings::parse(value, spec)?;
            add_policy(&mut self.backups, key, &given.volume, given.backup(None)?)?;
        } else if key == FS_GROUP {
            self.fs_group = Some(value.parse().map_err(|_| "expected a numeric group ID")?);
        } else if belongs_to(key, STANDBY) {
            let given = VolumeSettings::parse(value, spec)?;
            add_policy(&mut self.standbys, key, &given.volume, given.standby(None)?)?;
        } else if belongs_to(key, UPDATE) {
            let is_known = ImageUpdates::KEYS.iter().any(|setting| ImageUpdates::label(setting) == key);
            is_known.then_some(()).ok_or_else(|| format!("expected {UPDATE}, {UPDATE}.timezone or {UPDATE}.action"))?;
        } else if !OTHER_LABELS.contains(&key) {
            return Err(format!(
                "expected {ROUTE}, {ROUTE}.NAME, {ENDPOINT}, {PROBE}.KIND, {SCHEDULE}, {SCHEDULE}.SETTING, {CANARY}, \
                 {AUTOSCALE}, {ANTI_AFFINITY}, {ORDERED}, {FS_GROUP}, {UPDATE}, {BACKUP} or {STANDBY}; give your own \
                 labels another prefix"
            ));
        }
        Ok(())
    }

    /// Adds the settings that `spec` lacks.
    fn add_to(&self, spec: &mut ServiceSpec) {
        let present = BTreeSet::from_iter(spec.routes.iter().map(RouteSpec::name));
        let missing = self.routes.values().filter(|(_, route)| !present.contains(&route.name()));
        spec.routes.extend(missing.map(|(_, route)| route.clone()));
        for (kind, probe) in &self.probes {
            spec.container.probes.entry(*kind).or_insert_with(|| probe.clone());
        }

        let present = BTreeSet::from_iter(spec.endpoints.iter().map(|endpoint| endpoint.name().to_owned()));
        let missing = self.endpoints.values().filter(|(_, endpoint)| !present.contains(endpoint.name()));
        spec.endpoints.extend(missing.map(|(_, endpoint)| endpoint.clone()));

        spec.schedule = spec.schedule.take().or_else(|| self.schedule.clone());
        spec.autoscale = spec.autoscale.or(self.autoscale);
        spec.ordered |= self.ordered == Some(true);
        if spec.placement.anti_affinity.is_empty() {
            spec.placement.anti_affinity.clone_from(&self.anti_affinity);
        }
        if let Some(update) = spec.update_config_mut() {
            update.canary = update.canary.or(self.canary);
        }

        spec.container.fs_group = spec.container.fs_group.or(self.fs_group);
        for (volume, (_, backup)) in &self.backups {
            spec.volume_policies.entry(volume.clone()).or_default().backup.get_or_insert_with(|| backup.clone());
        }
        for (volume, (_, standby)) in &self.standbys {
            spec.volume_policies.entry(volume.clone()).or_default().standby.get_or_insert(*standby);
        }
    }

    fn check(&self, spec: &ServiceSpec) -> Result<(), LabelError> {
        check_probes(&self.probes, &spec.container.probes)?;
        spec.validate_image_updates().map_err(|(key, reason)| invalid(&ImageUpdates::label(key), reason))?;

        let actual = BTreeMap::from_iter(spec.routes.iter().map(|route| (route.name(), route)));
        for (name, (key, route)) in &self.routes {
            if actual.get(name) != Some(&route) {
                return Err(contradiction(key, &format!("the route {name}")));
            }
        }

        let actual = BTreeMap::from_iter(spec.endpoints.iter().map(|endpoint| (endpoint.name(), endpoint)));
        for (name, (key, endpoint)) in &self.endpoints {
            if actual.get(name.as_str()) != Some(&endpoint) {
                return Err(contradiction(key, &format!("the endpoint {name}")));
            }
        }

        if self.schedule.is_some() && self.schedule != spec.schedule {
            return Err(contradiction(SCHEDULE, "the schedule"));
        }
        if self.autoscale.is_some() && self.autoscale != spec.autoscale {
            return Err(contradiction(AUTOSCALE, "autoscaling"));
        }
        if !self.anti_affinity.is_empty() && self.anti_affinity != spec.placement.anti_affinity {
            return Err(contradiction(ANTI_AFFINITY, "anti-affinity"));
        }
        if self.ordered.is_some_and(|ordered| ordered != spec.ordered) {
            return Err(contradiction(ORDERED, "the order of the replicas"));
        }
        if self.canary.is_some() && self.canary != spec.canary() {
            return Err(contradiction(CANARY, "the canary"));
        }

        if self.fs_group.is_some() && self.fs_group != spec.container.fs_group {
            return Err(contradiction(FS_GROUP, "the group of the volumes"));
        }
        for (volume, (key, backup)) in &self.backups {
            if spec.volume_policies.get(volume).and_then(|it| it.backup.as_ref()) != Some(backup) {
                return Err(contradiction(key, &format!("the backups of volume {volume}")));
            }
        }
        for (volume, (key, standby)) in &self.standbys {
            if spec.volume_policies.get(volume).and_then(|it| it.standby) != Some(*standby) {
                return Err(contradiction(key, &format!("the standby copy of volume {volume}")));
            }
        }
        Ok(())
    }
}

impl ServiceSpec {
    /// Adds the settings that the service's labels hold.
    ///
    /// # Errors
    /// Fails if a label is invalid, or if the spec has another value for its setting.
    pub fn apply_labels(&mut self) -> Result<(), LabelError> {
        let settings = Settings::parse(self)?;
        settings.add_to(self);
        settings.check(self)
    }

    /// Applies the labels to a spec that has inherited its settings from `before`. A label replaces an inherited
    /// setting, and a setting whose label or volume was removed is dropped.
    ///
    /// # Errors
    /// Fails if a label is invalid.
    pub fn update_from_labels(&mut self, before: Option<&Self>) -> Result<(), LabelError> {
        let new = Settings::parse(self)?;
        let old = before.and_then(|spec| Settings::parse(spec).ok()).unwrap_or_default();

        self.container.probes.retain(|kind, _| !old.probes.contains_key(kind) && !new.probes.contains_key(kind));
        self.endpoints.retain(|endpoint| match new.endpoints.get(endpoint.name()) {
            Some((_, wanted)) => wanted == endpoint,
            None => !old.endpoints.contains_key(endpoint.name()),
        });

        // An unchanged route keeps its place, so that writing a spec back changes nothing.
        self.routes.retain(|route| match new.routes.get(&route.name()) {
            Some((_, wanted)) => wanted == route,
            None => !old.routes.contains_key(&route.name()),
        });
        self.schedule.take_if(|_| old.schedule.is_some() || new.schedule.is_some());
        if let Some(update) = self.update_config_mut() {
            update.canary.take_if(|_| old.canary.is_some() || new.canary.is_some());
        }

        self.ordered &= old.ordered.is_none() && new.ordered.is_none();
        if !old.anti_affinity.is_empty() || !new.anti_affinity.is_empty() {
            self.placement.anti_affinity.clear();
        }

        if new.autoscale.is_some() {
            self.autoscale = new.autoscale;
        } else if old.autoscale.is_some() {
            self.end_autoscaling();
        }

        for (volume, policy) in &mut self.volume_policies {
            policy.backup.take_if(|_| old.backups.contains_key(volume) || new.backups.contains_key(volume));
            policy.standby.take_if(|_| old.standbys.contains_key(volume) || new.standbys.contains_key(volume));
        }
        self.drop_unused_volume_policies();
        self.container.fs_group.take_if(|_| old.fs_group.is_some() || new.fs_group.is_some());

        new.add_to(self);
        Ok(())
    }

    /// Checks that the spec has every setting that its labels hold.
    ///
    /// # Errors
    /// Returns the first label that is invalid or not in effect.
    pub fn check_labels_applied(&self) -> Result<(), LabelError> {
        Settings::parse(self)?.check(self)
    }

    /// Removes the labels of the routes that the spec no longer has.
    pub fn drop_stale_route_labels(&mut self) {
        let is_stale = |value: &str| value.parse::<RouteSpec>().is_ok_and(|route| !self.routes.contains(&route));
        self.labels.retain(|key, value| !(is_route(key) && is_stale(value.as_str())));
    }
}
