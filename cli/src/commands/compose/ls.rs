//! `orca compose ls`.

use std::collections::BTreeMap;

use api::control::ListServicesRequest;
use api::node::{Container, ListContainersRequest};
use clap::Args;
use docker_types::convert::summary;
use docker_types::filters::Filters;
use model::compose_label::{CONFIG_FILES, CONFIG_HASH, PROJECT};
use serde_json::{Value, json};

use crate::client::{Client, DaemonTarget};
use crate::error::Result;
use crate::output::format::{self, Format};
use crate::output::table::Table;

/// Arguments of `orca compose ls`.
#[derive(Debug, Args)]
pub struct LsArgs {
    /// Also show stopped projects
    #[arg(short, long)]
    all: bool,
    /// Filter output by project name: name=PATTERN
    #[arg(long, value_name = "KEY=VALUE")]
    filter: Vec<String>,
    /// Print only project names
    #[arg(short, long)]
    quiet: bool,
    /// Output format: table or json
    #[arg(long, default_value = "table", value_parser = format::parse)]
    format: Format,
}

#[derive(Debug, Default)]
struct Project {
    states: BTreeMap<&'static str, usize>,
    files: Vec<String>,
}

impl Project {
    /// Formats the number of containers in each state, such as `running(2), exited(1)`.
    fn status(&self) -> String {
        self.states.iter().map(|(state, count)| format!("{state}({count})")).collect::<Vec<_>>().join(", ")
    }
}

/// Lists the projects that have containers on this node.
pub async fn ls(host: &DaemonTarget, args: LsArgs) -> Result<()> {
    let filters = Filters::parse(&args.filter, &["name"])?;
    let mut client = Client::connect(host).await?;
    let labels = [PROJECT, CONFIG_HASH].map(|key| (key.to_owned(), String::new())).into();
    let request = ListContainersRequest { all: true, labels, ..Default::default() };
    let mut containers = client.node.containers(request).await?;

    // Without an answer, idle services count as stopped.
    let services = client.for_projects().control.services(ListServicesRequest::default()).await.unwrap_or_default();
    let idle = Vec::from_iter(services.iter().filter(|it| it.is_idle()).map(|it| it.id.to_string()));
    let is_idle = |container: &Container| container.task.as_ref().is_some_and(|task| idle.contains(&task.service));
    containers.retain(|container| args.all || summary::is_up(container) || is_idle(container));

    let mut projects = projects(&containers, is_idle);
    projects.retain(|name, _| filters.matches("name", name));

    let names = args.quiet.then(|| projects.keys().map(|name| (*name).to_owned()).collect());
    let table = || {
        let mut table = Table::new(&["NAME", "STATUS", "CONFIG FILES"]);
        for (name, project) in &projects {
            table.row([(*name).to_owned(), project.status(), project.files.join(",")]);
        }
        table
    };

    let rows = projects.iter().map(|(name, project)| to_json(name, project)).collect();
    format::print(&args.format, names, rows, table)
}

fn projects(containers: &[Container], is_idle: impl Fn(&Container) -> bool) -> BTreeMap<&str, Project> {
    let mut projects: BTreeMap<&str, Project> = BTreeMap::new();
    for container in containers {
        let Some(name) = container.labels.get(PROJECT) else { continue };
        let project = projects.entry(name).or_default();
        let state = container.status.as_ref().map_or("created", summary::state);
        *project.states.entry(if is_idle(container) { "idle" } else { state }).or_default() += 1;
        for file in container.labels.get(CONFIG_FILES).into_iter().flat_map(|files| files.split(',')) {
            if !project.files.iter().any(|known| known == file) {
                project.files.push(file.to_owned());
            }
        }
    }
    projects
}

fn to_json(name: &str, project: &Project) -> Value {
    json!({ "Name": name, "Status": project.status(), "ConfigFiles": project.files.join(",") })
}
