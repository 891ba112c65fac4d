//! Converts the HTTPRoutes of the Gateway API, with the listeners of their Gateways.
//!
//! Nearly every field of these kinds decides who reaches what, so one that is not read is an error.

use std::collections::BTreeMap;

use serde_json::{Value, json};

use super::{Prefix, Routes, is_private, reject_unread_rules};
use crate::document::{STACK_HOST, set};
use crate::object::{Field, Object, Usage};
use crate::selector;
use crate::workload::Workload;

const GROUP: &str = "gateway.networking.k8s.io";

/// How the listeners of an HTTPRoute serve one host.
#[derive(Default)]
struct Listeners<'a> {
    has_http: bool,
    has_https: bool,
    /// The name of the Secret with the certificate.
    certificate: Option<Field<'a>>,
}

impl<'a> Routes<'a> {
    pub(super) fn add_http_route(&mut self, object: &'a Object) {
        let hosts = self.listeners(object);
        if hosts.is_empty() {
            return object.get("spec.parentRefs").error("expected a Gateway with a listener that accepts this route");
        }

        for rule in object.get("spec.rules").items() {
            rule.get("name").accept();
            if redirects_to_https(&rule) {
                // The other routes of these hosts do that.
                rule.accept();
            } else {
                self.add_http_rule(&rule, &hosts);
            }
        }

        reject_unread(&object.get("spec"));
        reject_unread_rules(object, None, false);
    }

    fn add_http_rule(&mut self, rule: &Field<'a>, hosts: &BTreeMap<&'a str, Listeners<'a>>) {
        let mut settings = json!({});
        let is_stripped = apply_filters(rule, &mut settings);
        let matches = rule.get("matches").items();
        let mut prefixes = Vec::from_iter(matches.iter().map(|it| prefix(&it.get("path"), is_stripped)));
        if prefixes.is_empty() {
            prefixes.push(Prefix::default());
        }

        let Some((workload, target)) = self.http_backend(rule) else {
            return rule
                .get("backendRefs")
                .error("expected one port of a Service in this namespace that selects a workload in the input");
        };
        set(&mut settings, "target", target);
        set(&mut settings, "public", rule.object.is_public());

        for (&host, listeners) in hosts {
            let is_redirected = self.is_redirected(host);
            let tls = match &listeners.certificate {
                Some(name) => self.certificate(name),
                None => (!listeners.has_https && !is_redirected).then(|| "off".into()),
            };

            let mut common = settings.clone();
            set(&mut common, "host", host);
            set(&mut common, "tls", tls);
            set(&mut common, "allow_http", listeners.has_http && listeners.has_https && !is_redirected);
            if self.by_location.iter().any(|((other, _), ((_, it), _))| *other == host && it["tls"] != common["tls"]) {
                rule.error("another route serves this host with other TLS settings: give both the same listeners");
            }

            for prefix in &prefixes {
                let mut route = common.clone();
                set(&mut route, "path", Some(prefix.path.as_str()).filter(|path| !path.is_empty()));
                set(&mut route, "strip_path", prefix.is_stripped);
                self.insert(host, prefix.path.clone(), (workload.key.as_str(), route), rule);
            }
        }
    }

    /// Resolves the only backend that gets the requests of a rule.
    fn http_backend(&self, rule: &Field<'a>) -> Option<(&'a Workload<'a>, u16)> {
        let (unused, used): (Vec<_>, Vec<_>) =
            rule.get("backendRefs").items().into_iter().partition(|it| it.get("weight").number() == Some(0));
        unused.iter().for_each(Field::accept);
        let [backend] = used.as_slice() else { return None };

        let name = local_name(backend, "Service");
        let service = self.manifests.find("Service", &rule.object.namespace, name.required())?;
        self.resolve_port(backend, service, None, Some(backend.get("port").port()?))
    }

    /// Returns whether an HTTPRoute redirects requests for `host` to HTTPS.
    fn is_redirected(&self, host: &str) -> bool {
        let redirected = self.redirected.get_or_init(|| {
            let redirects = |object: &&Object| object.get("spec.rules").items().iter().any(redirects_to_https);
            let routes = self.manifests.of_kind("HTTPRoute").filter(redirects);
            routes.flat_map(|object| self.listeners(object).into_keys()).collect()
        });
        redirected.iter().any(|other| *other == STACK_HOST || covers(other, host))
    }

    /// Returns the hosts on which the parents of an HTTPRoute serve it.
    fn listeners(&self, route: &'a Object) -> BTreeMap<&'a str, Listeners<'a>> {
        let mut hosts = BTreeMap::<&'a str, Listeners<'a>>::new();
        for parent in route.get("spec.parentRefs").items() {
            parent.get("group").choice(&[GROUP]);
            parent.get("kind").choice(&["Gateway"]);
            let name = parent.get("name").required();
            let namespace = parent.get("namespace").text().unwrap_or(route.namespace.as_str());
            let section = parent.get("sectionName").text();
            let port = parent.get("port").port();
            if [name, namespace, section.unwrap_or_default()].into_iter().any(is_private) {
                parent.error(
                    "this Gateway may be private, and the route would be open: use an Ingress with an allow list",
                );
            }

            let Some(gateway) = self.manifests.find("Gateway", namespace, name) else {
                for host in self.common_hosts(route, None) {
                    hosts.entry(host).or_default().has_https = true;
                }
                continue;
            };

            // The most specific listener comes last, so that its certificate wins.
            let mut listeners = read_gateway(gateway);
            listeners.sort_by_key(|it| it.get("hostname").text().map(|name| (!name.starts_with('*'), name.len())));
            listeners.retain(|it| section.is_none_or(|name| it.get("name").required() == name));
            listeners.retain(|it| port.is_none_or(|port| it.get("port").port() == Some(port)) && accepts(it, route));
            for listener in listeners {
                for host in self.common_hosts(route, listener.get("hostname").text()) {
                    hosts.entry(host).or_default().add(&listener);
                }
            }
        }
        hosts
    }

    /// Returns the hosts that both a route and the `hostname` of a listener match.
    fn common_hosts(&self, route: &'a Object, hostname: Option<&'a str>) -> Vec<&'a str> {
        let names = Vec::from_iter(route.get("spec.hostnames").items().iter().map(Field::required));
        match hostname {
            None if names.is_empty() => vec![self.options.ingress_host.as_deref().unwrap_or(STACK_HOST)],
            None => names,
            Some(hostname) if names.is_empty() => vec![hostname],
            Some(hostname) => {
                let shared = names.into_iter().filter(|name| covers(hostname, name) || covers(name, hostname));
                shared.map(|name| if covers(hostname, name) { name } else { hostname }).collect()
            }
        }
    }
}

impl<'a> Listeners<'a> {
    fn add(&mut self, listener: &Field<'a>) {
        let is_https = listener.get("protocol").required() == "HTTPS";
        if listener.get("port").port() != Some(if is_https { 443 } else { 80 }) {
            listener.get("port").error("all routes share the ports of the proxy: use 80 for HTTP, and 443 for HTTPS");
        }

        self.has_http |= !is_https;
        self.has_https |= is_https;
        if is_https {
            listener.get("tls.mode").choice(&["Terminate"]);
            self.certificate = listener.get("tls.certificateRefs").items().first().map(|it| local_name(it, "Secret"));
        }

        listener.get("name").accept();
        reject_unread(listener);
    }
}

/// Checks the settings of a Gateway, and returns its listeners.
fn read_gateway(gateway: &Object) -> Vec<Field<'_>> {
    let class = gateway.get("spec.gatewayClassName");
    reject_unread_rules(gateway, Some(class.clone()), false);
    class.accept();

    let settings = gateway.get("spec").entries();
    settings.iter().filter(|(key, _)| *key != "listeners").for_each(|(_, field)| reject_unread(field));
    gateway.get("spec.listeners").items()
}

/// Returns whether the protocol and the `allowedRoutes` of a listener admit an HTTPRoute.
fn accepts(listener: &Field, route: &Object) -> bool {
    let kinds = listener.get("allowedRoutes.kinds");
    kinds.accept();
    let has_kind = kinds.items().is_empty() || kinds.items().iter().any(|it| it.get("kind").required() == "HTTPRoute");

    let namespaces = listener.get("allowedRoutes.namespaces");
    let labels = namespaces.get("selector");
    let has_namespace = match namespaces.get("from").choice(&["Same", "All", "Selector"]) {
        "All" => true,
        "Selector" => labels.exists() && selector::matches_namespace(&labels, &route.namespace),
        _ => listener.object.namespace == route.namespace,
    };
    has_kind && has_namespace && matches!(listener.get("protocol").required(), "HTTP" | "HTTPS")
}

/// Returns whether `pattern`, which may start with a wildcard, matches `host`.
fn covers(pattern: &str, host: &str) -> bool {
    pattern == host || pattern.strip_prefix('*').is_some_and(|suffix| host.ends_with(suffix))
}

/// Reads a reference to an object of a core kind in the same namespace, and returns the field with its name.
fn local_name<'a>(reference: &Field<'a>, kind: &'static str) -> Field<'a> {
    reference.get("kind").choice(&[kind]);
    if reference.get("group").text().is_some() {
        reference.get("group").error(format!("expected a {kind} of the core group"));
    }

    let namespace = reference.get("namespace");
    if namespace.text().is_some_and(|name| name != reference.object.namespace) {
        namespace.error(format!("Orca reads no ReferenceGrant: put the {kind} into the same namespace"));
    }

    let name = reference.get("name");
    name.accept();
    name
}

/// Reads the `path` of a match.
fn prefix(path: &Field, is_stripped: bool) -> Prefix {
    let is_exact = path.get("type").choice(&["PathPrefix", "Exact"]) == "Exact";
    let value = path.get("value");
    let text = if value.exists() { value.required() } else { "/" };
    if !text.starts_with('/') || text.split('/').any(|segment| segment == "=") {
        value.error("expected a path that starts with /, without the segment =");
    } else if is_exact && is_stripped {
        value.error("ReplacePrefixMatch needs the type PathPrefix");
    }
    Prefix::new(text, is_exact, is_stripped)
}

/// Converts the filters of a rule. Returns whether one removes the prefix.
fn apply_filters(rule: &Field, route: &mut Value) -> bool {
    let mut is_stripped = false;
    for filter in rule.get("filters").items() {
        match filter.get("type").required() {
            "URLRewrite" => {
                let path = filter.get("urlRewrite.path");
                let replacement = path.get("replacePrefixMatch").scalar();
                is_stripped = path.get("type").text() == Some("ReplacePrefixMatch")
                    && matches!(replacement.as_deref(), Some("" | "/"));
                if !is_stripped {
                    filter.error("a route can only remove its prefix: use ReplacePrefixMatch with /");
                }
            }
            "ResponseHeaderModifier" => {
                let headers = filter.get("responseHeaderModifier");
                for header in headers.get("set").items() {
                    route["response_headers"][header.get("name").required()] = header.get("value").required().into();
                }
                let removed = Vec::from_iter(headers.get("remove").items().iter().map(Field::required));
                set(route, "remove_response_headers", removed);
            }
            _ => filter.error("expected URLRewrite, ResponseHeaderModifier, or a RequestRedirect to HTTPS alone"),
        }
    }
    is_stripped
}

/// Returns whether all that a rule does is to redirect to the same URL with HTTPS, as a route with TLS does anyway.
fn redirects_to_https(rule: &Field) -> bool {
    let filters = rule.get("filters").items();
    let [filter] = filters.as_slice() else { return false };
    let redirect = filter.get("requestRedirect");

    let keeps_url = redirect
        .entries()
        .iter()
        .all(|(key, field)| matches!(*key, "scheme" | "statusCode") || *key == "port" && field.port() == Some(443));
    keeps_url && redirect.get("scheme").text() == Some("https")
}

/// Rejects the parts of `field` that have not been read, or that were expected to have children.
fn reject_unread(field: &Field) {
    let Some(node) = field.peek() else { return };
    let is_empty =
        node.as_list().is_some_and(|items| items.is_empty()) || node.as_map().is_some_and(|it| it.is_empty());

    match field.usage() {
        Usage::Read => {}
        _ if is_empty => {}
        Usage::Opened if node.as_map().is_some() || node.as_list().is_some() => {
            field.entries().iter().for_each(|(_, child)| reject_unread(child));
            field.items().iter().for_each(reject_unread);
        }
        Usage::Opened => field.error("expected a mapping"),
        Usage::Unread => field.error("a route cannot honour this field: remove it"),
    }
}
