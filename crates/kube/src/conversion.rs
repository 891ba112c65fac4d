//! Runs the steps of a conversion, and presents the result to the Compose loader.

use std::collections::BTreeMap;
use std::path::Path;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use compose_spec::{BASE64_ATTRIBUTE, FileError, Files, LoadOptions, WITHHELD_ATTRIBUTE};
use model::{SecretData, job_label};
use serde_json::{Value, json};

use crate::diagnostic::{Diagnostic, Errors};
use crate::document::Document;
use crate::manifests::Manifests;
use crate::options::{Input, Options, Release};
use crate::origin::{self, Origins};
use crate::{
    api_access, data, hooks, ingress, network_policy, placement, pod, rollout, scaling, services, unread, workload,
};

/// The directory in which the loader finds the document. It exists only in memory.
const DIRECTORY: &str = "/converted";
const FILE: &str = "compose.yaml";

/// The label that changes a hook, and so repeats it, whenever the stack changes.
const DIGEST_LABEL: &str = "orca.kube.digest";

/// A Compose document, with the files that it refers to.
#[derive(Debug, Clone)]
pub struct Conversion {
    /// The document. It contains no value of a secret.
    pub document: Value,
    /// The contents of secrets and binary configs, by their paths relative to the document.
    pub files: BTreeMap<String, SecretData>,
    /// One warning for each field that has no effect, or another effect than in Kubernetes.
    pub warnings: Vec<Diagnostic>,
    /// The objects from which the parts of the document come.
    pub origins: Origins,
    /// The keys of the services that must succeed before the others change.
    pub pre_hooks: Vec<String>,
    /// The keys of the services whose replicas no update may replace, because of `OnDelete` or a `partition`.
    pub held: Vec<String>,
    /// The labels for [`Self::pin_jobs`], by the key of the service.
    job_labels: BTreeMap<String, Vec<(&'static str, String)>>,
}

/// Converts manifests to a Compose document.
///
/// # Errors
/// Reports invalid manifests, and settings that a stack can neither provide nor safely ignore.
pub fn convert(inputs: &[Input], options: &Options) -> Result<Conversion, Errors> {
    let (mut conversion, hook_keys) = convert_release(inputs, options)?;
    if hook_keys.is_empty() {
        return Ok(conversion);
    }

    // An installation uses the digest of the upgrade, so that deploying the same manifests again repeats no hook.
    let upgrade = Options { release: Release::Upgrade, ..options.clone() };
    let other = (options.release == Release::Install).then(|| convert_release(inputs, &upgrade).ok()).flatten();
    let digest = other.map_or_else(|| conversion.digest(), |(other, _)| other.digest());
    for key in &hook_keys {
        conversion.document["services"][key]["labels"][DIGEST_LABEL] = digest.as_str().into();
    }
    Ok(conversion)
}

/// Returns the conversion and the keys of its hooks.
fn convert_release(inputs: &[Input], options: &Options) -> Result<(Conversion, Vec<String>), Errors> {
    let manifests = Manifests::read(inputs, options)?;
    data::check(&manifests);

    let workloads = workload::find(&manifests, options.release);
    let mut document = Document::new(workloads.iter().map(|workload| workload.key.as_str()));

    let shared = pod::Shared::new(&manifests, &workloads);
    for workload in workloads.iter() {
        pod::convert(workload, &manifests, &shared, &mut document);
        manifests.check_size()?;
        placement::apply(workload, &workloads, &mut document);
        rollout::apply(workload, &mut document);
    }
    scaling::apply(&manifests, &workloads, &mut document);
    workloads.iter().for_each(|workload| rollout::configure_rollback(workload, &mut document));
    hooks::order(&workloads, &mut document);
    ingress::apply(&manifests, &workloads, &mut document, options);
    services::apply(&manifests, &workloads, &mut document);

    network_policy::check(&manifests, &workloads, &document, options);
    api_access::check(&manifests, &workloads, options);
    manifests.check()?;
    if workloads.is_empty() {
        let message = "the input has nothing to run: add a workload, such as a Deployment".into();
        return Err(Errors(vec![Diagnostic { message, ..Diagnostic::default() }]));
    }

    manifests.all().for_each(unread::report);
    let mut origins = std::mem::take(&mut document.origins);
    origin::mark_charts(&mut origins, inputs);

    let (document, files) = document.finish(options.network.as_deref());
    let hook_keys = workloads.iter().filter(|it| it.phase != workload::Phase::Main).map(|it| it.key.clone()).collect();
    let pre_hooks =
        workloads.iter().filter(|it| it.phase == workload::Phase::PreHook).map(|it| it.key.clone()).collect();
    let job_labels = workloads.iter().map(|it| (it.key.clone(), job_labels(it))).collect();
    let held = workloads.iter().filter(|it| rollout::hold(it).is_some()).map(|it| it.key.clone()).collect();
    let warnings = manifests.warnings();
    Ok((Conversion { document, files, warnings, origins, pre_hooks, held, job_labels }, hook_keys))
}

/// Returns the labels that keep a job from running twice. Helm repeats only the hooks of upgrades.
fn job_labels(workload: &workload::Workload) -> Vec<(&'static str, String)> {
    if !workload.is_job() || workload.kind == workload::Kind::CronJob {
        return Vec::new();
    }
    if workload.phase != workload::Phase::Main {
        let is_repeated = workload.object.hook_events().iter().any(|event| event.ends_with("-upgrade"));
        let digest = (!is_repeated).then(|| (job_label::DIGEST, "install".into()));
        let awaited = (workload.phase == workload::Phase::PreHook).then(|| (job_label::AWAITED, "true".into()));
        return digest.into_iter().chain(awaited).collect();
    }

    // Kubernetes would have deleted such a Job, so its manifest may describe the next one.
    let expires = workload.spec.get("ttlSecondsAfterFinished").exists();
    let replaceable = expires.then(|| (job_label::REPLACEABLE, "true".into()));
    [(job_label::DIGEST, workload.pod.digest())].into_iter().chain(replaceable).collect()
}

impl Conversion {
    /// Keeps the Jobs and install hooks that have succeeded from running again. A document that people will edit must
    /// not get this, because their edits would have no effect.
    pub fn pin_jobs(&mut self) {
        for (key, labels) in &self.job_labels {
            for (name, value) in labels {
                self.document["services"][key]["deploy"]["labels"][name] = value.as_str().into();
            }
        }
    }

    /// Hashes everything but the values of secrets, which a viewer could otherwise test guesses against.
    fn digest(&self) -> String {
        let configs = self.files.iter().filter(|(path, _)| path.starts_with("configs/"));
        let mut text = self.document.to_string();
        text.extend(configs.map(|(_, data)| compose_spec::sha256_hex(data.reveal())));
        compose_spec::sha256_hex(text.as_bytes())
    }

    /// Formats the document as a Compose file.
    pub fn yaml(&self) -> String {
        compose_spec::yaml(&self.document)
    }

    /// Replaces the positions in a message about the document with the objects that it concerns.
    pub fn relocate(&self, message: &str) -> String {
        origin::relocate(&self.origins, &format!("{DIRECTORY}/{FILE}"), message)
    }

    /// Returns the options with which [`compose_spec::load`] reads a conversion as the stack `stack`.
    pub fn load_options(stack: &str) -> LoadOptions {
        LoadOptions {
            files: vec![FILE.into()],
            project_name: Some(stack.to_owned()),
            working_dir: DIRECTORY.into(),
            is_stack: true,
            ..LoadOptions::default()
        }
    }

    /// Formats the document as one file that refers to no others, with its binary configs embedded. Secrets are
    /// withheld unless `shows_secrets` is set.
    pub fn standalone_yaml(&self, shows_secrets: bool) -> String {
        let mut document = self.document.clone();
        for (path, data) in &self.files {
            let Some((section, key)) = path.split_once('/') else { continue };
            document[section][key] = if section == "configs" || shows_secrets {
                json!({ BASE64_ATTRIBUTE: STANDARD.encode(data.reveal()) })
            } else {
                json!({ WITHHELD_ATTRIBUTE: true })
            };
        }
        compose_spec::yaml(&document)
    }
}

impl Files for Conversion {
    fn read(&self, path: &Path) -> Result<Option<Vec<u8>>, FileError> {
        Ok(match path.strip_prefix(DIRECTORY).ok().and_then(Path::to_str) {
            Some(FILE) => Some(self.yaml().into_bytes()),
            Some(name) => self.files.get(name).map(|data| data.reveal().to_vec()),
            None => None,
        })
    }
}
