//! The objects that run pods.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Deref;

use crate::document::free_name;
use crate::manifests::{Manifests, REFERENCE_BYTES};
use crate::object::{DEFAULT_NAMESPACE, Field, Object};
use crate::options::Release;
use crate::selector::{self, Labels};

/// The label with which a Service selects one pod of a StatefulSet.
pub const POD_NAME_LABEL: &str = "statefulset.kubernetes.io/pod-name";

/// The most characters in one label of a domain name.
const LABEL_MAX: usize = 63;

#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    StatefulSet,
    /// Also a ReplicaSet.
    Deployment,
    DaemonSet,
    Pod,
    CronJob,
    Job,
}

/// When a workload starts in a release.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Phase {
    PreHook,
    Main,
    PostHook,
}

/// An object that becomes a service.
pub struct Workload<'a> {
    pub object: &'a Object,
    pub kind: Kind,
    /// The key under `services:`.
    pub key: String,
    pub phase: Phase,
    /// The object's spec. For a CronJob, it is that of its jobs.
    pub spec: Field<'a>,
    /// The metadata of the pods.
    pub metadata: Field<'a>,
    /// The spec of the pods.
    pub pod: Field<'a>,
    pub labels: Labels<'a>,
    pub autoscaler: Option<&'a Object>,
    /// Whether this is a Pod that a Service selects.
    has_service: bool,
}

/// The workloads of a release, with an index of their labels.
pub struct Workloads<'a> {
    manifests: &'a Manifests,
    all: Vec<Workload<'a>>,
    by_label: BTreeMap<(&'a str, &'a str), Vec<usize>>,
}

impl<'a> Deref for Workloads<'a> {
    type Target = [Workload<'a>];

    fn deref(&self) -> &Self::Target {
        &self.all
    }
}

impl<'a> Workloads<'a> {
    /// Returns, in order, the workloads that have all of `labels` and that `is_selected` accepts. They count towards
    /// the size of `owner`.
    pub fn select(
        &self,
        owner: &Object,
        labels: &Labels,
        is_selected: impl Fn(&Workload) -> bool,
    ) -> Vec<&Workload<'a>> {
        if self.manifests.check_size().is_err() {
            return Vec::new();
        }

        let having =
            labels.iter().map(|(key, value)| self.by_label.get(&(*key, *value)).map_or(&[][..], Vec::as_slice));
        let mut selected = match having.min_by_key(|positions| positions.len()) {
            Some(positions) => Vec::from_iter(positions.iter().map(|position| &self.all[*position])),
            None => Vec::from_iter(&self.all),
        };

        selected.retain(|it| labels.iter().all(|(key, value)| it.labels.get(*key) == Some(value)) && is_selected(it));
        if self.manifests.fits(owner, selected.len() * REFERENCE_BYTES) { selected } else { Vec::new() }
    }

    /// Returns the workloads whose pods a `LabelSelector` selects from within their namespace.
    pub fn selected_by(&self, selector: &Field) -> Vec<&Workload<'a>> {
        selector.accept();
        self.select(selector.object, &selector.get("matchLabels").strings(), |it| it.is_selected_by(selector))
    }
}

/// Returns the workloads of the release, with distinct keys.
pub fn find(manifests: &Manifests, release: Release) -> Workloads<'_> {
    let referrers = Referrers::new(manifests);
    let workloads = manifests.all().filter_map(|object| Workload::new(object, manifests, &referrers, release));
    let mut workloads = Vec::from_iter(workloads);
    workloads.sort_by_key(|workload| (workload.phase != Phase::Main, workload.kind));

    let mut namespaces = BTreeMap::<_, BTreeSet<_>>::new();
    for Workload { object, .. } in &workloads {
        namespaces.entry(&object.name).or_default().insert(&object.namespace);
    }

    let mut taken = BTreeSet::new();
    for workload in &mut workloads {
        let Object { name, namespace, kind, .. } = workload.object;
        let mut key = shorten(name, LABEL_MAX).replace('.', "-");
        if namespaces[name].len() > 1 && namespace != DEFAULT_NAMESPACE {
            key = format!("{key}-{namespace}");
        }
        if taken.contains(&key) {
            key = format!("{key}-{}", kind.to_lowercase());
        }

        workload.key = free_name(&key, |key| !taken.contains(key));
        taken.insert(workload.key.clone());
    }

    let mut by_label = BTreeMap::<_, Vec<usize>>::new();
    for (position, workload) in workloads.iter().enumerate() {
        for (key, value) in &workload.labels {
            by_label.entry((*key, *value)).or_default().push(position);
        }
    }
    Workloads { manifests, all: workloads, by_label }
}

/// Returns the phase of a Job or Pod, or `None` if it is a hook of another kind of release.
fn phase(object: &Object, release: Release) -> Option<Phase> {
    let events = object.hook_events();
    let has = |prefix: &str| {
        let mut names = events.iter().filter_map(|event| event.strip_prefix(prefix));
        names.any(|name| matches!((release, name), (Release::Install, "install") | (Release::Upgrade, "upgrade")))
    };

    match (has("pre-"), has("post-")) {
        _ if events.is_empty() => Some(Phase::Main),
        (true, true) => {
            object.root().warn("the hook runs only before the other workloads, and not again after them");
            Some(Phase::PreHook)
        }
        (true, false) => Some(Phase::PreHook),
        (false, true) => Some(Phase::PostHook),
        (false, false) => {
            object.root().accept();
            None
        }
    }
}

/// The objects that refer to workloads.
struct Referrers<'a> {
    /// The first autoscaler of each target.
    autoscalers: BTreeMap<*const Object, &'a Object>,
    /// The selectors of the Services, by namespace and last label.
    selectors: BTreeMap<[&'a str; 3], Vec<Labels<'a>>>,
}

impl<'a> Referrers<'a> {
    fn new(manifests: &'a Manifests) -> Self {
        let mut autoscalers = BTreeMap::new();
        for autoscaler in manifests.of_kind("HorizontalPodAutoscaler") {
            if let Some(target) = resolve(&autoscaler.get("spec.scaleTargetRef"), manifests) {
                autoscalers.entry(std::ptr::from_ref(target)).or_insert(autoscaler);
            }
        }

        let mut selectors = BTreeMap::<_, Vec<Labels>>::new();
        for service in manifests.of_kind("Service") {
            let selector = service.get("spec.selector").strings();
            if let Some((key, value)) = selector.last_key_value() {
                selectors.entry([service.namespace.as_str(), *key, *value]).or_default().push(selector);
            }
        }
        Self { autoscalers, selectors }
    }

    fn has_service(&self, namespace: &'a str, labels: &Labels<'a>) -> bool {
        let mut selectors =
            labels.iter().filter_map(|(key, value)| self.selectors.get(&[namespace, key, value])).flatten();
        selectors.any(|selector| selector.iter().all(|(key, value)| labels.get(*key) == Some(value)))
    }
}

/// Returns the object that a mapping with `kind` and `name` refers to.
fn resolve<'a>(reference: &Field, manifests: &'a Manifests) -> Option<&'a Object> {
    manifests.find(reference.get("kind").text()?, &reference.object.namespace, reference.get("name").text()?)
}

impl<'a> Workload<'a> {
    fn new(object: &'a Object, manifests: &'a Manifests, referrers: &Referrers<'a>, release: Release) -> Option<Self> {
        let kind = match object.kind.as_str() {
            "StatefulSet" => Kind::StatefulSet,
            "Deployment" | "ReplicaSet" => Kind::Deployment,
            "DaemonSet" => Kind::DaemonSet,
            "Pod" => Kind::Pod,
            "CronJob" => Kind::CronJob,
            "Job" => Kind::Job,
            _ => return None,
        };
        let phase = if matches!(kind, Kind::Job | Kind::Pod) { phase(object, release)? } else { Phase::Main };

        // The output of `kubectl get all` also has the ReplicaSets and Pods of each Deployment.
        if object.get("metadata.ownerReferences").items().iter().any(|owner| resolve(owner, manifests).is_some()) {
            object.root().no_effect("its owner is converted instead");
            return None;
        }

        let spec = object.get(if kind == Kind::CronJob { "spec.jobTemplate.spec" } else { "spec" });
        let template = if kind == Kind::Pod { object.root() } else { spec.get("template") };
        let metadata = template.get("metadata");
        let labels = metadata.get("labels").strings();
        if !selector::matches(&spec.get("selector"), &labels) {
            spec.get("selector").error("does not match the labels of the template");
        }

        // As in Kubernetes, a workload without replicas is stopped, and its autoscaler is suspended.
        let autoscaler = referrers.autoscalers.get(&std::ptr::from_ref(object)).copied().filter(|_| {
            matches!(kind, Kind::Deployment | Kind::StatefulSet) && spec.get("replicas").number() != Some(0)
        });
        let pod = template.get("spec");
        let has_service = kind == Kind::Pod && referrers.has_service(&object.namespace, &labels);
        Some(Self { object, kind, key: String::new(), phase, spec, metadata, pod, labels, autoscaler, has_service })
    }

    /// Returns whether the pods run to completion. A deployment waits for that, so a Pod that receives traffic is a
    /// server even if it never restarts.
    pub fn is_job(&self) -> bool {
        let may_end = || matches!(self.pod.get("restartPolicy").text(), Some("Never" | "OnFailure"));
        let has_host_port = || self.ports().iter().any(|port| port.get("hostPort").port().is_some());
        match self.kind {
            Kind::Job | Kind::CronJob => true,
            Kind::Pod => self.phase != Phase::Main || may_end() && !self.has_service && !has_host_port(),
            _ => false,
        }
    }

    /// Returns whether each pod has a stable number.
    pub fn is_indexed(&self) -> bool {
        self.kind == Kind::StatefulSet
            || self.spec.get("completionMode").choice(&["NonIndexed", "Indexed"]) == "Indexed"
    }

    pub fn has_host_network(&self) -> bool {
        self.pod.get("hostNetwork").is_true()
    }

    /// Returns the initial number of replicas.
    pub fn replicas(&self) -> u64 {
        let replicas = self.spec.get("replicas").number().unwrap_or(1);
        let Some(autoscaler) = self.autoscaler else { return replicas };
        let bound = |path| autoscaler.get(path).positive().unwrap_or(1);
        replicas.min(bound("spec.maxReplicas")).max(bound("spec.minReplicas"))
    }

    /// Returns the init containers, followed by the others.
    pub fn containers(&self) -> Vec<Field<'a>> {
        [self.pod.get("initContainers").items(), self.pod.get("containers").items()].concat()
    }

    /// Returns the ports that the containers declare.
    pub fn ports(&self) -> Vec<Field<'a>> {
        self.containers().iter().flat_map(|container| container.get("ports").items()).collect()
    }

    /// Returns whether a `LabelSelector` selects the pods from within their namespace.
    pub fn is_selected_by(&self, selector: &Field) -> bool {
        selector::matches(selector, &self.labels) && selector.object.namespace == self.object.namespace
    }

    /// Returns the template of a pod's name.
    pub fn pod_name(&self) -> String {
        let name = &self.object.name;
        match self.kind {
            Kind::Pod => name.clone(),
            _ if self.is_indexed() => format!("{name}-{{{{.Task.Index}}}}"),
            // A hostname has at most 63 characters.
            _ => format!("{name:.50}-{{{{.Task.ShortID}}}}"),
        }
    }

    /// Returns the template of a pod's default hostname, which is its name unless that is too long.
    pub fn hostname(&self) -> String {
        let name = &self.object.name;
        match self.kind {
            Kind::Pod => shorten(name, LABEL_MAX),
            _ if self.is_indexed() => shorten(name, LABEL_MAX - "-999".len()) + "-{{.Task.Index}}",
            _ => self.pod_name(),
        }
    }

    pub fn service_account(&self) -> &'a str {
        self.pod.get("serviceAccountName").text().or(self.pod.get("serviceAccount").text()).unwrap_or("default")
    }
}

fn shorten(name: &str, length: usize) -> String {
    String::from_iter(name.chars().take(length)).trim_end_matches(['-', '.']).to_owned()
}

/// Reads a port number, or the name of one of the `declared` container ports.
pub fn resolve_port(port: &Field, declared: &[Field]) -> Option<u16> {
    let Some(name) = port.text() else { return port.port() };
    declared.iter().find(|it| it.get("name").text() == Some(name))?.get("containerPort").port()
}

/// Reads the protocol of a port in Compose's spelling. Returns `None` for the default, TCP.
pub fn protocol(port: &Field) -> Option<String> {
    Some(port.get("protocol").choice(&["TCP", "UDP", "SCTP"]).to_lowercase()).filter(|name| name != "tcp")
}
