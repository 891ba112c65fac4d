//! Support for `models:`. Uses the model runner (`docker-model`) to pull and configure models, and passes their
//! endpoints to the services that use them.

use std::path::PathBuf;

use compose_spec::{AiModel, Project, ServiceVariables};
use serde_json::Value;

use crate::error::{Error, Result};
use crate::frontend::Frontend;
use crate::provider;

/// Returns the path of the model runner, if it is installed.
pub fn runner(frontend: &dyn Frontend) -> Option<PathBuf> {
    provider::find("model", frontend.config_dir())
}

/// Pulls and configures a project's models, and returns the environment variables for the services that use them.
pub async fn ensure(frontend: &dyn Frontend, project: &Project) -> Result<ServiceVariables> {
    let models = compose_spec::models(project);
    let (Some(program), false) = (runner(frontend), models.is_empty()) else { return Ok(ServiceVariables::new()) };
    let run = async |args: &[String]| {
        let output = provider::command(&program, project).args(args).output().await;
        let output = output.map_err(|source| Error::File { action: "run", path: program.clone(), source })?;
        if output.status.success() {
            return Ok(output.stdout);
        }
        let stderr = String::from_utf8_lossy(&output.stderr).trim().to_owned();
        Err(Error::Process(format!("{} {}: {stderr}", program.display(), args.join(" "))))
    };

    let json = async |args: [&str; 2]| {
        let bytes = run(&args.map(str::to_owned)).await?;
        let value: Result<Value, _> = serde_json::from_slice(&bytes);
        value.map_err(|error| {
            Error::Process(format!("invalid JSON from {} {}: {error}", program.display(), args.join(" ")))
        })
    };

    let installed = tags(&json(["ls", "--json"]).await?);
    for model in &models {
        if !installed.contains(&model.model) {
            frontend.message(&format!(" Model {}  Pulling", model.key));
            run(&["pull".into(), model.model.clone()]).await?;
            frontend.message(&format!(" Model {} Pulled", model.key));
        }
        run(&configure_args(model)).await?;
    }

    let status = json(["status", "--json"]).await?;
    let endpoint = status["endpoint"].as_str().unwrap_or_default();
    if endpoint.is_empty() {
        return Err(Error::Process(format!("the output of {} status --json has no endpoint", program.display())));
    }
    Ok(compose_spec::model_variables(project, endpoint))
}

fn tags(list: &Value) -> Vec<String> {
    let models = list.as_array().map(Vec::as_slice).unwrap_or_default();
    let tags = models.iter().filter_map(|model| model["tags"].as_array()).flatten();
    tags.filter_map(Value::as_str).map(str::to_owned).collect()
}

fn configure_args(model: &AiModel) -> Vec<String> {
    let mut args = vec!["configure".to_owned()];
    if let Some(size) = model.context_size.filter(|size| *size > 0) {
        args.extend(["--context-size".to_owned(), size.to_string()]);
    }
    args.push(model.model.clone());
    if !model.runtime_flags.is_empty() {
        args.push("--".into());
        args.extend(model.runtime_flags.iter().cloned());
    }
    args
}
