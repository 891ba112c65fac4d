//! Build checks: warnings about a Dockerfile that is valid but probably mistaken.

use std::collections::{BTreeMap, BTreeSet};

use api::image as wire;
use futures::future::try_join_all;
use oci::manifest::RunConfig;
use wire::build_output::Output;

use super::builder::Builder;
use super::error::{BuildError, Result};
use crate::dockerfile::{Base, Finding, Kind, LintInput, Scope, excerpt, lint};

impl Builder {
    /// Reports lint findings as warnings before the build starts. Fails if the Dockerfile treats findings as errors.
    pub(super) async fn lint(&self) -> Result<()> {
        self.warn_unused_args().await?;
        if self.start.classic {
            return Ok(());
        }

        let found = self.findings().await?;
        for finding in &found {
            self.client.send(Output::Warning(format!("WARN: {finding}"))).await?;
        }

        let Some(first) = found.first().filter(|_| self.checks.is_error) else { return Ok(()) };
        let rules: BTreeSet<&str> = found.iter().map(|finding| finding.rule).collect();
        let rules = rules.into_iter().collect::<Vec<_>>().join(", ");
        Err(BuildError::invalid(format!("lint violation found for rules: {rules}")).at(first.span))
    }

    /// Sends the lint findings as the only result of the build, each with its source lines and a documentation URL.
    pub(super) async fn report_lint_results(&self) -> Result<()> {
        let explain = |finding: &Finding| {
            let lines = excerpt(&self.start.name, &self.text, finding.span);
            format!("WARNING: {} - {}\n{}\n{lines}", finding.rule, finding.url(), finding.message)
        };
        let to_wire = |finding: &Finding| wire::BuildFinding {
            rule: finding.rule.to_owned(),
            url: finding.url(),
            message: finding.message.clone(),
            first_line: finding.span.first as u32,
            last_line: finding.span.last as u32,
        };

        let found = self.findings().await?;
        let (warnings, findings) = found.iter().map(|finding| (explain(finding), to_wire(finding))).unzip();
        self.client.send(Output::Done(wire::BuildDone { warnings, findings, ..wire::BuildDone::default() })).await
    }

    async fn findings(&self) -> Result<Vec<Finding>> {
        let graph = self.graph().clone();
        let mut bases = BTreeMap::new();
        loop {
            let file = &self.file;
            let options = &self.options;
            let checks = &self.checks;
            let undecided = match lint(LintInput { file, options, graph: &graph, checks, bases: &bases }) {
                Ok(found) => return Ok(found),
                Err(undecided) => undecided,
            };
            let configs = undecided.into_iter().map(|stage| async move {
                let config = self.base_config(stage).await;
                Ok::<_, BuildError>((stage, config.map_err(|failure| failure.at(self.file.stages[stage].span))?))
            });
            bases.extend(try_join_all(configs).await?);
        }
    }

    /// Returns the config of a stage's base image, or an empty config if the base is not an image.
    async fn base_config(&self, stage: usize) -> Result<RunConfig> {
        let planned = self.stage_plan(stage)?;
        let image = match &planned.base {
            Base::Image(name) => Some(name.as_str()),
            Base::Context(name) => self.start.contexts.get(name).and_then(|from| from.strip_prefix("docker-image://")),
            Base::Scratch | Base::Stage(_) => None,
        };
        match image {
            Some(name) => Ok(self.image(name, &planned.platform).await?.config.config.clone()),
            None => Ok(RunConfig::default()),
        }
    }

    /// Warns about build arguments that no `ARG` instruction declares.
    async fn warn_unused_args(&self) -> Result<()> {
        let instructions = self.file.stages.iter().flat_map(|stage| &stage.instructions).chain(&self.file.arguments);
        let args = instructions.filter_map(|own| match &own.kind {
            Kind::Arg(args) => Some(args),
            _ => None,
        });
        let declared: BTreeSet<&str> = args.flatten().map(|arg| arg.name.as_str()).collect();
        let global = self.graph().global.clone();
        let is_unused = |name: &&str| {
            !declared.contains(name) && !global.names().any(|known| known == *name) && !Scope::is_predefined(name)
        };
        let unused: Vec<&str> = self.start.args.keys().map(String::as_str).filter(is_unused).collect();
        if unused.is_empty() {
            return Ok(());
        }

        let text = format!("[Warning] One or more build-args [{}] were not consumed", unused.join(" "));
        self.client.send(Output::Warning(text)).await
    }
}
