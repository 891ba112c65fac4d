//! Converts Ingresses and HTTPRoutes to routes.

mod auth;
mod http_route;

use std::cell::OnceCell;
use std::collections::BTreeMap;

use model::RouteSpec;
use serde_json::{Value, json};

use crate::data::Source;
use crate::document::{Document, STACK_HOST, Section, set};
use crate::manifests::Manifests;
use crate::object::{Field, Object, Usage};
use crate::options::Options;
use crate::services;
use crate::workload::{Workload, Workloads};

/// Parts of the annotations with which ingress controllers restrict access.
const PROTECTIONS: &str = "access allowlist allow-list auth blacklist block cidr deny filter jwt middleware \
    modsecurity oidc plugin policy policies security-group snippet source-range verify-client tls.options waf \
    whitelist";
/// Parts of the annotations that configure TLS.
const TLS_SETTINGS: [&str; 6] = ["cert", "cipher", "hsts", "https", "ssl", "tls"];
/// The annotations with which controllers serve HTTPS without a `tls` section, without their prefixes.
const HTTPS_SWITCHES: &str = "certificate-arn force-ssl-redirect managed-certificates pre-shared-cert \
    redirect-to-https router.tls router.tls.certresolver ssl-redirect tls-acme";
/// Parts of the names of classes, schemes and entry points that are not public.
const PRIVATE_NAMES: [&str; 4] = ["internal", "private", "tailscale", "vpn"];

/// Adds the routes of all Ingresses and HTTPRoutes to their workloads.
pub fn apply(manifests: &Manifests, workloads: &Workloads, document: &mut Document, options: &Options) {
    let mut routes = Routes {
        manifests,
        workloads,
        document,
        options,
        by_location: BTreeMap::new(),
        checks: Vec::new(),
        ingresses: OnceCell::new(),
        redirected: OnceCell::new(),
    };
    manifests.of_kind("Ingress").for_each(|ingress| routes.add_rules(ingress));
    manifests.of_kind("Ingress").for_each(|ingress| routes.add_default_backend(ingress));
    manifests.of_kind("HTTPRoute").for_each(|route| routes.add_http_route(route));
    routes.answer_checks();

    if let Some((_, (_, ingress))) = routes.by_location.iter().find(|((host, _), _)| *host == STACK_HOST) {
        ingress.get("spec").warn(
            "rules without a host serve only STACK.localhost: choose another host with --ingress-host HOST; to serve \
             IP addresses and unknown hosts too, run `orca swarm update --proxy-default-host HOST`",
        );
    }

    for ((key, route), ingress) in routes.by_location.into_values() {
        routes.document.append(key, "x-orca-routes", route, ingress.origin());
    }
}

/// A service key and a route.
type Entry<'a> = (&'a str, Value);

struct Routes<'a> {
    manifests: &'a Manifests,
    workloads: &'a Workloads<'a>,
    document: &'a mut Document,
    options: &'a Options,
    /// The route and its object for each host and path prefix.
    by_location: BTreeMap<(&'a str, String), (Entry<'a>, &'a Object)>,
    /// The checks that the routes with `forward_auth` need.
    checks: Vec<auth::Check<'a>>,
    /// The Ingresses that name each host in a rule or under `tls`, by their position in the input.
    ingresses: OnceCell<BTreeMap<&'a str, BTreeMap<usize, &'a Object>>>,
    /// The hosts whose requests an HTTPRoute redirects to HTTPS.
    redirected: OnceCell<Vec<&'a str>>,
}

impl<'a> Routes<'a> {
    fn add_rules(&mut self, ingress: &'a Object) {
        for rule in ingress.get("spec.rules").items() {
            for path in rule.get("http.paths").items() {
                self.add(self.host(&rule), prefix(&path), &path.get("backend"));
            }
        }
    }

    /// Returns the host of a rule or a default backend. Only an admin can make a host serve all others.
    fn host(&self, rule: &Field<'a>) -> &'a str {
        rule.get("host").text().or(self.options.ingress_host.as_deref()).unwrap_or(STACK_HOST)
    }

    /// Returns the hosts of the rules, or that of the default backend if there are no rules.
    fn hosts(&self, ingress: &'a Object) -> Vec<&'a str> {
        let mut rules = ingress.get("spec.rules").items();
        if rules.is_empty() {
            rules.extend(Some(ingress.get("spec.defaultBackend")).filter(Field::exists));
        }
        rules.iter().map(|rule| self.host(rule)).collect()
    }

    fn add_default_backend(&mut self, ingress: &'a Object) {
        let backend = ingress.get("spec.defaultBackend");
        if !backend.exists() {
            return;
        }

        for host in self.hosts(ingress) {
            if !self.by_location.contains_key(&(host, String::new())) {
                self.add(host, Prefix::default(), &backend);
            }
        }
        if backend.get("service").usage() == Usage::Unread {
            backend.no_effect("other rules serve all paths of its hosts");
        }
    }

    fn add(&mut self, host: &'a str, prefix: Prefix, backend: &Field<'a>) {
        // Without this route, its requests could reach a less protected one.
        let Some((workload, target)) = self.resolve(backend) else {
            return backend.error("expected a port of a Service that selects a workload in the input");
        };

        let mut route = json!({ "host": host });
        if !prefix.path.is_empty() {
            set(&mut route, "path", prefix.path.as_str());
            set(&mut route, "strip_path", prefix.is_stripped);
        }
        set(&mut route, "target", target);
        set(&mut route, "tls", self.tls(host));
        apply_options(backend.object, &mut route);
        set(&mut route, "public", backend.object.is_public());
        self.protect(backend.object, &mut route);

        self.insert(host, prefix.path, (workload.key.as_str(), route), backend);
    }

    fn insert(&mut self, host: &'a str, path: String, entry: Entry<'a>, backend: &Field<'a>) {
        let earlier = self.by_location.insert((host, path), (entry.clone(), backend.object));
        if earlier.is_some_and(|(earlier, _)| earlier != entry) {
            backend.error("another rule has the same host and path: remove one of them");
        }
    }

    fn resolve(&self, backend: &Field) -> Option<(&'a Workload<'a>, u16)> {
        let service = self.manifests.find("Service", &backend.object.namespace, backend.get("service.name").text()?)?;
        let name = backend.get("service.port.name").text();
        self.resolve_port(backend, service, name, backend.get("service.port.number").port())
    }

    /// Returns the workload and the container port behind the port of `service` that has this name or number.
    fn resolve_port(
        &self,
        backend: &Field,
        service: &Object,
        name: Option<&str>,
        number: Option<u16>,
    ) -> Option<(&'a Workload<'a>, u16)> {
        let is_wanted =
            |port: &Field| port.get("port").port() == number || name.is_some() && port.get("name").text() == name;

        let port = service.get("spec.ports").items().into_iter().find(is_wanted)?;
        let (workload, target) = services::single_backend(&port, &services::backends(service, self.workloads))?;
        if !services::selects_all(service, workload) {
            backend.error("the Service selects one replica, but a route leads to all: use another Service");
        }
        Some((workload, target))
    }

    /// Returns the Ingresses that name one of `hosts`, in order.
    fn ingresses_of(&self, hosts: [&str; 2]) -> Vec<&'a Object> {
        let by_host = self.ingresses.get_or_init(|| {
            let mut by_host = BTreeMap::<_, BTreeMap<_, _>>::new();
            for (position, ingress) in self.manifests.of_kind("Ingress").enumerate() {
                let secured = ingress.get("spec.tls").items().into_iter().flat_map(|entry| entry.get("hosts").texts());
                for host in secured.chain(self.hosts(ingress)) {
                    by_host.entry(host).or_default().insert(position, ingress);
                }
            }
            by_host
        });

        let found = BTreeMap::from_iter(hosts.into_iter().filter_map(|host| by_host.get(host)).flatten());
        found.into_values().copied().collect()
    }

    /// Returns the `tls` of all routes of a host. Any Ingress can set it.
    fn tls(&mut self, host: &str) -> Option<Value> {
        let wildcard = format!("*.{}", host.split_once('.').map_or("", |(_, parent)| parent));
        let covers = |entry: &Field<'a>| match entry.get("hosts").texts().as_slice() {
            [] => self.hosts(entry.object).contains(&host),
            hosts => hosts.contains(&host) || hosts.contains(&wildcard.as_str()),
        };
        let ingresses = self.ingresses_of([host, &wildcard]);
        let entries = ingresses.iter().flat_map(|ingress| ingress.get("spec.tls").items());
        let names = Vec::from_iter(entries.filter(covers).map(|entry| entry.get("secretName")));
        if names.is_empty() {
            let has_https =
                ingresses.iter().any(|ingress| self.hosts(ingress).contains(&host) && asks_for_https(ingress));
            return (!has_https).then(|| "off".into());
        }

        let name = names.iter().find(|name| name.text().is_some())?;
        for other in names.iter().filter(|other| other.text() != name.text()) {
            other.no_effect("another entry sets the certificate of this host");
        }
        self.certificate(name)
    }

    /// Returns the `tls` for the Secret that `name` refers to, or `None` if Orca obtains a certificate.
    fn certificate(&mut self, name: &Field<'a>) -> Option<Value> {
        let secret = Source::named(self.manifests, Section::Secrets, name.clone());
        if !secret.is_in_input() {
            name.warn("the Secret is not in the input, so Orca obtains a certificate");
            return None;
        }

        let certificate = self.document.declare(secret.file("tls.crt")?);
        Some(json!({ "certificate": certificate, "key": self.document.declare(secret.file("tls.key")?) }))
    }

    /// Converts the access rules, and rejects those that the route would lose.
    fn protect(&mut self, ingress: &'a Object, route: &mut Value) {
        let ranges = nginx(ingress, "allowlist-source-range").text();
        let ranges = ranges.or_else(|| nginx(ingress, "whitelist-source-range").text());
        set(route, "allow", ranges.map(|ranges| Vec::from_iter(ranges.split(',').map(str::trim))));

        if has_value(&nginx(ingress, "auth-type"), "basic") {
            let secret = Source::named(self.manifests, Section::Secrets, nginx(ingress, "auth-secret"));
            set(route, "basic_auth", secret.file("auth").map(|file| self.document.declare(file)));
            nginx(ingress, "auth-secret-type").choice(&["auth-file"]);
            nginx(ingress, "auth-realm").no_effect("the proxy chooses the realm");
        }

        self.forward_auth(ingress, route);

        // The `tls` of the host honours these annotations, whichever Ingress has decided it.
        asks_for_https(ingress);
        reject_unread_rules(ingress, Some(ingress.get("spec.ingressClassName")), ranges.is_some());
    }
}

/// Rejects the unread annotations that may restrict access or configure TLS, and a `class` that is not public.
fn reject_unread_rules<'a>(object: &'a Object, class: Option<Field<'a>>, has_allow_list: bool) {
    let mut settings = object.get("metadata.annotations").entries();
    settings.extend(class.map(|field| ("class", field)));

    for (key, field) in settings.iter().filter(|(_, field)| field.usage() == Usage::Unread) {
        let value = field.peek().and_then(|node| node.scalar_text()).unwrap_or_default();
        if matches!(value.as_str(), "" | "false" | "off") {
            continue;
        }

        let name = key.rsplit('/').next().unwrap_or_default();
        let is_protection = PROTECTIONS.split(' ').any(|word| key.contains(word)) && !key.contains("access-log");
        let is_class = ["class", "scheme", "entrypoints"].iter().any(|suffix| key.ends_with(suffix));
        let is_tls = TLS_SETTINGS.iter().any(|word| name.contains(word))
            || name.ends_with("protocol") && value.eq_ignore_ascii_case("https");

        if is_protection || is_class && is_private(&value) && !has_allow_list {
            field.error(
                "this may restrict access, and the route would be open without it: remove it, or use an Ingress with \
                 nginx.ingress.kubernetes.io/allowlist-source-range, auth-type: basic or auth-url",
            );
        } else if is_tls {
            field.error("a route cannot have this TLS setting: remove it to use the proxy's own settings");
        }
    }
}

fn is_private(name: &str) -> bool {
    PRIVATE_NAMES.iter().any(|word| name.contains(word))
}

/// Reads the annotations that turn HTTPS on, and returns whether there are any.
fn asks_for_https(ingress: &Object) -> bool {
    let mut has_https = false;
    for (key, field) in ingress.get("metadata.annotations").entries() {
        let value = field.peek().and_then(|node| node.scalar_text()).unwrap_or_default().to_lowercase();
        let name = key.rsplit('/').next().unwrap_or_default();
        let is_switch = match name {
            // In ingress-nginx, it applies only to the hosts under `tls`.
            "ssl-redirect" if key.starts_with("nginx.") => {
                field.accept();
                false
            }
            "router.entrypoints" => value.contains("secure") || value.contains("https"),
            "listen-ports" => value.contains("https"),
            "ingress.allow-http" => value == "false",
            _ => HTTPS_SWITCHES.split(' ').any(|it| it == name) && !matches!(value.as_str(), "" | "false"),
        };

        has_https |= is_switch;
        // A private entry point is an access rule too.
        if is_switch && !(name == "router.entrypoints" && is_private(&value)) {
            field.accept();
        }
    }
    has_https
}

/// Returns an annotation of ingress-nginx.
fn nginx<'a>(ingress: &'a Object, name: &str) -> Field<'a> {
    ingress.get("metadata.annotations").child(&format!("nginx.ingress.kubernetes.io/{name}"))
}

/// Reads the field only if it has this value, so that any other value gets a diagnostic.
fn has_value(field: &Field, value: &str) -> bool {
    field.peek().and_then(|node| node.as_str()) == Some(value) && field.text().is_some()
}

#[derive(Default)]
struct Prefix {
    /// The path as a route spells it.
    path: String,
    is_stripped: bool,
}

impl Prefix {
    fn new(path: &str, is_exact: bool, is_stripped: bool) -> Self {
        let trimmed = path.trim_end_matches('/');
        let path = match path {
            _ if !is_exact => trimmed.to_owned(),
            "/" => RouteSpec::EXACT_SUFFIX.to_owned(),
            _ => [path, RouteSpec::EXACT_SUFFIX].concat(),
        };
        Self { path, is_stripped: is_stripped && !trimmed.is_empty() }
    }
}

fn prefix(rule: &Field) -> Prefix {
    let is_exact = rule.get("pathType").choice(&["ImplementationSpecific", "Prefix", "Exact"]) == "Exact";

    // These endings spell a prefix as a pattern. Each has the `rewrite-target` that removes the prefix.
    let endings = [("(/|$)(.*)", "/$2"), ("/?(.*)", "/$1"), ("/(.*)", "/$1"), ("/.*", "/"), ("/*", "/")];
    let text = rule.get("path").text().unwrap_or("/");
    let pattern = endings.iter().find_map(|(ending, rewrite)| Some((text.strip_suffix(ending)?, *rewrite)));
    let (path, rewrite) = pattern.filter(|_| !is_exact).unwrap_or((text, "/"));
    if !text.starts_with('/') || path.contains(['(', '[', '{', '*', '+', '?', '|', '$', '^', '\\']) {
        rule.get("path").error("expected a prefix such as /api: routes have no regular expressions");
    } else if path.split('/').any(|segment| segment == "=") {
        rule.get("path").error("a route cannot match the segment =: use another path");
    }

    nginx(rule.object, "use-regex").accept();
    let target = nginx(rule.object, "rewrite-target");
    if target.text().is_some_and(|target| target != rewrite) {
        // Ignoring the target could expose the paths that it hides.
        target.error("a route can only remove its prefix: use a path such as /api(/|$)(.*) with the target /$2");
    }

    Prefix::new(path, is_exact, target.text().is_some())
}

fn apply_options(ingress: &Object, route: &mut Value) {
    let option = |name| nginx(ingress, name);
    if route["tls"] != "off" {
        let is_forced = option("force-ssl-redirect").text() == Some("true");
        set(route, "allow_http", option("ssl-redirect").text() == Some("false") && !is_forced);
    }

    match option("backend-protocol").text().unwrap_or("HTTP").to_uppercase().as_str() {
        "HTTP" | "AUTO_HTTP" => {}
        "GRPC" => set(route, "protocol", "h2c"),
        "HTTPS" | "GRPCS" if !has_value(&option("proxy-ssl-verify"), "on") => {
            set(route, "protocol", "https");
            set(route, "backend_insecure", true);
        }
        _ => option("backend-protocol").error("expected HTTP or GRPC, or HTTPS or GRPCS without proxy-ssl-verify"),
    }

    let seconds = |name| option(name).text().map(|text| format!("{}s", text.trim_end_matches('s')));
    set(route, "connect_timeout", seconds("proxy-connect-timeout"));
    set(route, "response_timeout", seconds("proxy-read-timeout"));
    set(route, "max_body_size", option("proxy-body-size").text().filter(|size| !size.starts_with('0')));
    if has_value(&option("affinity"), "cookie") {
        set(route, "sticky_cookie", option("session-cookie-name").text().unwrap_or("INGRESSCOOKIE"));
    }
}
