//! Converts a container's image, lifecycle, probes and resources.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::environment::Environment;
use super::{Pod, security};
use crate::document::{push, set};
use crate::object::Field;
use crate::quantity::{Quantity, requested};
use crate::workload::resolve_port;

impl<'a> Pod<'a> {
    /// Returns the settings that main containers and members have in common.
    pub(super) fn container(&mut self, container: &Field<'a>) -> Value {
        let mut service = json!({ "image": container.get("image").required() });
        let pull = container.get("imagePullPolicy").choice(&["IfNotPresent", "Always", "Never"]);
        set(&mut service, "pull_policy", (pull != "IfNotPresent").then(|| pull.to_lowercase()));

        let environment = self.environment(container);
        environment.apply(container, self.document, &mut service);
        set(&mut service, "working_dir", container.get("workingDir").text());
        set(&mut service, "stdin_open", container.get("stdin").is_true());
        set(&mut service, "tty", container.get("tty").is_true());
        set(&mut service, "x-orca-fresh-root", true);

        security::apply(&self.workload.pod, container, &mut service);
        self.mount_all(container, &environment, &mut service);
        lifecycle(&self.workload.pod, container, &mut service);

        // Kubernetes ignores the image's HEALTHCHECK.
        set(&mut service, "healthcheck.disable", true);
        for kind in ["startup", "readiness", "liveness"] {
            let field = container.get(&format!("{kind}Probe"));
            set(&mut service, &format!("x-orca-probes.{kind}"), probe(&field, container, &environment));
        }

        set(&mut service, "deploy.resources", resources(&container.get("resources")));
        // If they do not fit, the conversion fails before the next container.
        self.manifests.fits(container.object, environment.inserted());
        service
    }
}

fn lifecycle(pod: &Field, container: &Field, service: &mut Value) {
    for (path, key) in [("lifecycle.postStart", "post_start"), ("lifecycle.preStop", "pre_stop")] {
        let command = container.get(path).get("exec.command").texts();
        if !command.is_empty() {
            push(service, key, json!({ "command": command }));
        }
        if let Some(time) = container.get(path).get("sleep.seconds").seconds() {
            push(service, key, json!({ "command": [], "x-orca-sleep": time }));
        }
    }

    let start_request = container.get("lifecycle.postStart.httpGet");
    if start_request.exists() {
        start_request.error("the container would start without this request: send it with an exec command");
    }

    let http = container.get("lifecycle.preStop.httpGet");
    if has_other_host(&http) {
        http.no_effect("a hook connects only to its own container");
    } else if http.exists() {
        push(service, "pre_stop", json!({ "command": [], "x-orca-http": request(&http, container) }));
    }

    let grace = pod.get("terminationGracePeriodSeconds").number().unwrap_or(30);
    set(service, "stop_grace_period", format!("{grace}s"));
    set(service, "stop_signal", container.get("lifecycle.stopSignal").text());
}

fn probe(field: &Field, container: &Field, environment: &Environment) -> Option<Value> {
    field.peek()?;
    let kinds = ["exec", "httpGet", "tcpSocket", "grpc"].into_iter().filter(|kind| field.get(kind).exists());
    let [kind] = Vec::from_iter(kinds)[..] else {
        return field.fail("expected exactly one of exec, httpGet, tcpSocket and grpc");
    };

    let action = field.get(kind);
    let mut probe = match kind {
        "exec" => json!({ "command": environment.probe_command(&action.get("command"), container) }),
        "httpGet" => json!({ "http": request(&action, container) }),
        "tcpSocket" => json!({ "tcp": request(&action, container) }),
        _ => json!({ "grpc": request(&action, container) }),
    };

    set(&mut probe, "initial_delay", field.get("initialDelaySeconds").seconds());
    set(&mut probe, "interval", field.get("periodSeconds").seconds());
    set(&mut probe, "timeout", field.get("timeoutSeconds").seconds());
    set(&mut probe, "retries", field.get("failureThreshold").positive());
    set(&mut probe, "successes", field.get("successThreshold").number().filter(|count| *count > 1));
    Some(probe)
}

fn has_other_host(action: &Field) -> bool {
    action.get("host").text().is_some_and(|host| !matches!(host, "localhost" | "127.0.0.1" | "::1"))
}

/// Converts the action of a network probe or hook. The schema has ruled out the fields of other protocols.
fn request(action: &Field, container: &Field) -> Value {
    let port = resolve_port(&action.get("port"), &container.get("ports").items());
    let port = port.or_else(|| action.get("port").fail("expected a number, or the name of a port of this container"));

    let mut request = json!({ "port": port });
    set(&mut request, "path", action.get("path").text());
    set(&mut request, "service", action.get("service").text());
    set(&mut request, "scheme", (action.get("scheme").choice(&["HTTP", "HTTPS"]) == "HTTPS").then_some("https"));
    if has_other_host(action) {
        action.get("host").no_effect("a probe connects only to its own container");
    }

    let mut headers = BTreeMap::<_, Vec<_>>::new();
    for header in action.get("httpHeaders").items() {
        let name = header.get("name").required();
        let (values, value) = (headers.entry(name).or_default(), header.get("value").text());
        // A request has one host, and the kubelet sends the first (istio/istio#46172).
        if values.is_empty() || !name.eq_ignore_ascii_case("host") {
            values.extend(value);
        }
    }
    set(&mut request, "headers", Value::from_iter(headers.iter().map(|(name, values)| (*name, values.join(", ")))));
    request
}

fn resources(field: &Field) -> Value {
    let mut resources = json!({});
    for (name, key) in [("cpu", "cpus"), ("memory", "memory")] {
        let format = if name == "cpu" { Quantity::cpus } else { Quantity::size };
        let limit = Quantity::read(&field.get("limits").get(name));
        let request = requested(field, name);
        if limit.is_some() && request > limit {
            field.get("requests").get(name).error("must not exceed the limit");
        }

        set(&mut resources, &format!("limits.{key}"), limit.map(format));
        set(&mut resources, &format!("reservations.{key}"), request.map(format));
    }
    resources
}
