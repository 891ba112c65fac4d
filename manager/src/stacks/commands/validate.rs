//! Stack validation: every object belongs to the stack and is declared once, and service dependencies have no cycles.

use std::collections::{BTreeMap, BTreeSet};

use model::{Service, Stack};

use crate::stacks::projects::is_external_copy;
use crate::state::{ApplyError, Draft, State};

/// Checks that every declared object belongs to the stack and is declared only once.
pub(super) fn check_members(stack: &Stack) -> Result<(), ApplyError> {
    let owned = |kind, name: &str, owner: Option<&str>| match owner {
        Some(owner) if owner == stack.name => Ok(()),
        _ => Err(ApplyError::NotInStack { kind, name: name.to_owned(), stack: stack.name.clone() }),
    };
    for network in &stack.networks {
        owned("network", &network.name, network.stack.as_deref())?;
    }

    for secret in stack.secrets.iter().filter(|it| !is_external_copy(stack, it.stack.as_deref())) {
        owned("secret", &secret.name, secret.stack.as_deref())?;
    }

    for config in stack.configs.iter().filter(|it| !is_external_copy(stack, it.stack.as_deref())) {
        owned("config", &config.name, config.stack.as_deref())?;
    }

    for service in &stack.services {
        owned("service", &service.name, service.stack.as_ref().map(|member| member.stack.as_str()))?;
    }

    check_unique("network", stack.networks.iter().map(|network| network.name.as_str()))?;
    check_unique("secret", stack.secrets.iter().map(|secret| secret.name.as_str()))?;
    check_unique("config", stack.configs.iter().map(|config| config.name.as_str()))?;
    check_unique("service", stack.services.iter().map(|service| service.name.as_str()))?;

    let members = stack.services.iter().flat_map(|service| service.group.members());
    let members = BTreeSet::from_iter(members.map(|member| member.name.as_str()));
    check_unique("service key", stack.services.iter().map(|service| service.key()).chain(members))
}

fn check_unique<'a>(kind: &'static str, names: impl Iterator<Item = &'a str>) -> Result<(), ApplyError> {
    let mut seen = BTreeSet::new();
    for name in names {
        if !seen.insert(name) {
            return Err(ApplyError::Duplicate { kind, name: name.to_owned() });
        }
    }
    Ok(())
}

/// Rejects a stack that declares a service of the Compose project with the same name, and the reverse.
pub(super) fn check_same_kind(state: &State, stack: &Stack) -> Result<(), ApplyError> {
    let name = &stack.name;
    let clash = stack.services.iter().find(|spec| {
        let held = state.service_of_stack(name, spec.key()).map(|service| &service.spec);
        held.is_some_and(|it| it.name != spec.name && it.is_swarm() != spec.is_swarm())
    });
    let Some(spec) = clash else { return Ok(()) };

    let (kind, holder, removal) = if spec.is_swarm() {
        ("stack", "Compose project", format!("orca down -p {name}"))
    } else {
        ("project", "stack", format!("orca stack rm {name}"))
    };
    let reason = format!("a {holder} has the same name; remove it with `{removal}`, or choose another name");
    Err(ApplyError::Invalid { kind, name: name.clone(), reason })
}

/// Removes the dependencies that the stack has reversed from the services that it leaves out. They are from an
/// earlier version of the file.
pub(super) fn drop_reversed_dependencies(draft: &mut Draft, stack: &Stack) {
    let declared = BTreeSet::from_iter(stack.services.iter().map(|spec| spec.key()));
    for spec in &stack.services {
        for (key, _) in spec.depends_on.iter().filter(|(key, on)| on.skipped && !declared.contains(key.as_str())) {
            let Some(id) = draft.state.service_of_stack(&stack.name, key).map(|other| other.id) else { continue };
            draft.amend_service(id, |other| other.spec.depends_on.retain(|on, _| on != spec.key()));
        }
    }
}

/// Rejects dependency cycles, because services in a cycle would wait for each other forever when starting or being
/// removed.
pub(super) fn check_dependencies(state: &State, stack: &str) -> Result<(), ApplyError> {
    let mut waiting: BTreeMap<&str, &Service> = BTreeMap::new();
    // Do not use the index: it holds only one service per key and would hide duplicates.
    let is_member = |service: &&Service| service.spec.stack.as_ref().is_some_and(|member| member.stack == stack);
    for service in state.services.values().filter(is_member) {
        let key = service.spec.key();
        if waiting.insert(key, service).is_some() {
            return Err(ApplyError::Duplicate { kind: "service key", name: key.to_owned() });
        }
    }

    find_cycle_edge(waiting).map_or(Ok(()), |(service, through)| {
        Err(ApplyError::DependencyCycle { service: service.to_owned(), through: through.to_owned() })
    })
}

/// Returns a service that is in a cycle, and its dependency. The search is depth-first, and follows each edge once.
fn find_cycle_edge<'a>(mut unvisited: BTreeMap<&'a str, &'a Service>) -> Option<(&'a str, &'a str)> {
    while let Some((key, service)) = unvisited.pop_first() {
        let mut path = vec![(key, service.spec.depends_on.keys())];
        // The dependency through which the path leaves each of its services.
        let mut followed: BTreeMap<&str, &str> = BTreeMap::new();
        while let Some((key, mut rest)) = path.pop() {
            let Some(next) = rest.next().map(String::as_str) else {
                followed.remove(key);
                continue;
            };

            followed.insert(key, next);
            if let Some(through) = followed.get(next) {
                return Some((next, *through));
            }
            path.push((key, rest));
            path.extend(unvisited.remove(next).map(|service| (next, service.spec.depends_on.keys())));
        }
    }
    None
}

/// Checks the commit and the settings for previews, which the release stores.
pub(super) fn check_settings(stack: &Stack) -> Result<(), ApplyError> {
    let invalid = |reason: String| Err(ApplyError::Invalid { kind: "stack", name: stack.name.clone(), reason });
    if stack.source.as_ref().is_some_and(|source| !source.is_valid()) {
        return invalid("its commit is malformed".into());
    }
    match stack.previews.as_ref().and_then(|settings| settings.violation()) {
        Some((key, reason)) => invalid(format!("x-orca-preview.{key}: {reason}")),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use model::{DependencyCondition, ServiceSpec, Stack, StackMember};

    use crate::test_fixture::{TestCluster, config, dependency, network, rolling, secret, service, stack};

    const CYCLE_ADVICE: &str =
        "if your file has no cycle, deploy all its services, because some still have an earlier depends_on";

    fn deploy_error(stack: Stack) -> String {
        TestCluster::new(1).up(stack).unwrap_err().to_string()
    }

    fn depending_on(key: &str, others: &[&str]) -> ServiceSpec {
        let mut spec = service(key);
        let on = |other: &&str| ((*other).to_owned(), dependency(DependencyCondition::ServiceStarted));
        spec.depends_on = others.iter().map(on).collect();
        spec
    }

    #[test]
    fn skipped_dependency_may_reverse_a_deployed_one() {
        let mut world = TestCluster::new(1);
        world.up(stack([depending_on("web", &["db", "log"]), service("db"), service("log")])).unwrap();

        let mut db = depending_on("db", &["log", "web"]);
        assert!(world.up(stack([db.clone()])).is_err());
        db.depends_on.values_mut().for_each(|on| on.skipped = true);
        world.up(stack([db])).unwrap();

        assert!(world.service("db").spec.depends_on.keys().eq(["log", "web"]));
        assert!(world.service("web").spec.depends_on.keys().eq(["log"]));
    }

    #[test]
    fn stack_and_project_cannot_share_a_name() {
        let of_stack = || ServiceSpec { name: "shop_db".into(), ..rolling("db", |_| ()) };
        for (first, second, advice) in
            [(service("db"), of_stack(), "`orca down -p shop`"), (of_stack(), service("db"), "`orca stack rm shop`")]
        {
            let mut world = TestCluster::new(1);
            world.up(stack([first])).unwrap();

            let error = world.up(stack([second])).unwrap_err().to_string();
            assert!(error.contains(advice), "{error}");
        }
    }

    #[test]
    fn objects_must_belong_to_the_stack() {
        let theirs = Some("blog".to_owned());
        let network = model::NetworkSpec { stack: theirs.clone(), ..network("blog_default", &[]) };
        let text = deploy_error(Stack { networks: vec![network], ..stack([]) });
        assert_eq!(text, "network blog_default is declared in stack shop, but does not belong to it");

        let secret = model::SecretSpec { stack: None, ..secret("key", "x") };
        assert!(
            deploy_error(Stack { secrets: vec![secret], ..stack([]) })
                .starts_with("secret key is declared in stack shop")
        );

        let config = model::ConfigSpec { stack: theirs, ..config("conf", "x") };
        assert!(
            deploy_error(Stack { configs: vec![config], ..stack([]) })
                .starts_with("config conf is declared in stack shop")
        );

        let service = ServiceSpec { stack: None, ..service("web") };
        assert!(deploy_error(stack([service])).starts_with("service shop-web is declared in stack shop"));
    }

    #[test]
    fn duplicate_declarations_are_rejected() {
        assert_eq!(deploy_error(stack([service("web"), service("web")])), "service shop-web is declared twice");
        let twin = ServiceSpec { name: "shop-twin".into(), ..service("web") };
        assert_eq!(deploy_error(stack([service("web"), twin.clone()])), "service key web is declared twice");
        let networks = vec![network("shop_a", &[]), network("shop_a", &["10.1.0.0/24"])];
        assert_eq!(deploy_error(Stack { networks, ..stack([]) }), "network shop_a is declared twice");
        let mut world = TestCluster::new(1);
        world.up(stack([service("web")])).unwrap();
        assert_eq!(world.up(stack([twin])).unwrap_err().to_string(), "service key web is declared twice");
    }

    #[test]
    fn service_key_can_change() {
        let mut world = TestCluster::new(1);
        world.up(stack([service("web")])).unwrap();
        let member = StackMember { stack: "shop".into(), key: "front".into() };
        world.up(stack([ServiceSpec { stack: Some(member), ..service("web") }])).unwrap();
        assert_eq!(world.service("front").spec.name, "shop-web");
        assert!(world.state.service_of_stack("shop", "web").is_none());
    }

    #[test]
    fn dependency_cycles_are_rejected_across_deploys() {
        let text = format!("dependency cycle: service a depends on itself through b; {CYCLE_ADVICE}");
        assert_eq!(
            deploy_error(stack([
                depending_on("a", &["b"]),
                depending_on("b", &["c"]),
                depending_on("c", &["a"]),
                service("d")
            ])),
            text
        );
        assert!(deploy_error(stack([depending_on("a", &["a"])])).contains("through a"));

        let mut world = TestCluster::new(1);
        world.up(stack([depending_on("a", &["b"])])).unwrap();
        assert_eq!(world.up(stack([depending_on("b", &["a"])])).unwrap_err().to_string(), text);
        world.up(stack([depending_on("b", &["c"]), service("c"), depending_on("d", &["a", "b", "c"])])).unwrap();
    }

    #[test]
    fn cycle_error_names_a_service_in_the_cycle() {
        let services = [depending_on("a", &["b"]), depending_on("b", &["c"]), depending_on("c", &["b"])];
        assert_eq!(
            deploy_error(stack(services)),
            format!("dependency cycle: service b depends on itself through c; {CYCLE_ADVICE}")
        );
    }
}
