//! Orders services by `depends_on`.

use std::collections::HashMap;

use crate::error::Error;
use crate::project::Project;

#[derive(Clone, Copy, PartialEq)]
enum VisitState {
    InProgress,
    Done,
}

/// Checks that no services depend on each other in a cycle.
///
/// # Errors
/// Returns [`Error::DependencyCycle`] with the chain of services.
pub fn check_cycles(project: &Project) -> Result<(), Error> {
    dependency_order(project).map(|_| ())
}

/// Returns the enabled services in dependency order, with dependencies first. Ties are broken by name.
///
/// # Errors
/// Returns [`Error::DependencyCycle`] if there is a cycle.
pub fn dependency_order(project: &Project) -> Result<Vec<&str>, Error> {
    let mut marks: HashMap<&str, VisitState> = HashMap::new();
    let mut order = Vec::with_capacity(project.services.len());
    for name in project.service_names() {
        visit(project, name, &mut marks, &mut order)?;
    }
    Ok(order)
}

/// Returns a service in a cycle and its dependency. Swarm accepts no conditions, so a cycle that consists only of
/// stricter conditions than `service_started` remains an error.
pub fn cyclic_dependency(project: &Project) -> Option<(String, String)> {
    let Err(Error::DependencyCycle { chain, .. }) = dependency_order(project) else { return None };
    chain.iter().zip(chain.iter().skip(1)).rev().find_map(|(name, other)| {
        let (_, dependency) = project.service(name)?.dependencies().find(|(key, _)| key == other)?;
        (dependency.condition == model::DependencyCondition::ServiceStarted).then(|| (name.clone(), other.clone()))
    })
}

/// Runs a depth-first search from `from`. Uses an explicit stack, because dependency chains can be long.
fn visit<'a>(
    project: &'a Project,
    from: &'a str,
    marks: &mut HashMap<&'a str, VisitState>,
    order: &mut Vec<&'a str>,
) -> Result<(), Error> {
    let next = |name: &'a str| -> Vec<&'a str> {
        let mut names: Vec<&str> = project
            .service(name)
            .into_iter()
            .flat_map(|service| service.dependencies())
            .map(|(name, _)| name)
            .collect();
        names.sort_unstable_by(|a, b| b.cmp(a));
        names.retain(|name| project.services.contains_key(*name));
        names
    };
    if marks.contains_key(from) {
        return Ok(());
    }

    marks.insert(from, VisitState::InProgress);
    let mut stack = vec![(from, next(from))];
    while let Some((name, pending)) = stack.last_mut() {
        let Some(child) = pending.pop() else {
            marks.insert(name, VisitState::Done);
            order.push(name);
            stack.pop();
            continue;
        };

        match marks.get(child) {
            Some(VisitState::Done) => {}
            Some(VisitState::InProgress) => {
                let name = *name;
                let start = stack.iter().position(|(name, _)| *name == child).unwrap_or(0);
                let chain =
                    stack[start..].iter().map(|(name, _)| (*name).to_owned()).chain([child.to_owned()]).collect();
                let at = project.service(name).and_then(|service| service.node.get_path(&["depends_on", child]));
                return Err(Error::DependencyCycle {
                    at: at.map(|node| node.key_span).unwrap_or_default().into(),
                    chain,
                });
            }
            None => {
                marks.insert(child, VisitState::InProgress);
                let children = next(child);
                stack.push((child, children));
            }
        }
    }
    Ok(())
}
