//! `orca compose config`.

use clap::Args;
use compose::digests;
use compose::project::LocalFiles;
use compose_spec::node::Node;
use compose_spec::{Project, TranslateOptions, UninterpolatedModel};

use super::project::{LoadMode, ProjectArgs};
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::output::format::write;
use crate::output::reporter::StderrReporter;
use crate::output::table::Table;
use crate::registry;

/// Arguments of `orca compose config`.
#[derive(Debug, Args)]
pub struct ConfigArgs {
    /// Output format: yaml or json, or table with --variables
    #[arg(long, value_parser = ["yaml", "json", "table"])]
    format: Option<String>,
    /// Check the configuration without printing it
    #[arg(short, long)]
    quiet: bool,
    /// List only the names of the services
    #[arg(long)]
    services: bool,
    /// List only the names of the volumes
    #[arg(long)]
    volumes: bool,
    /// List only the names of the networks
    #[arg(long)]
    networks: bool,
    /// List only the names of the models
    #[arg(long)]
    models: bool,
    /// List only the names of the images
    #[arg(long)]
    images: bool,
    /// List only the names of the profiles
    #[arg(long)]
    profiles: bool,
    /// List the variables that interpolation can use, with their values
    #[arg(long)]
    environment: bool,
    /// Print the variables used in the Compose files and their default values
    #[arg(long)]
    variables: bool,
    /// Report whether each attribute is supported, with the reason if it is not
    #[arg(long)]
    report: bool,
    /// Print the configuration hash of a service, or * for all services
    #[arg(long, value_name = "SERVICE")]
    hash: Option<String>,
    /// Leave variables as they are
    #[arg(long)]
    no_interpolate: bool,
    /// Don't add defaults, generated names and implied dependencies
    #[arg(long)]
    no_normalize: bool,
    /// Leave relative paths as they are
    #[arg(long)]
    no_path_resolution: bool,
    /// Keep env_file instead of merging it into environment
    #[arg(long)]
    no_env_resolution: bool,
    /// Don't check that the resources referenced by services exist
    #[arg(long)]
    no_consistency: bool,
    /// Look up each image's digest and add it to the name
    #[arg(long)]
    resolve_image_digests: bool,
    /// Print an override file that pins images to digests
    #[arg(long)]
    lock_image_digests: bool,
    /// Save to a file instead of standard output
    #[arg(short, long, value_name = "FILE")]
    output: Option<std::path::PathBuf>,
    /// Services to include (default: all)
    only: Vec<String>,
}

impl ConfigArgs {
    fn load_mode(&self) -> LoadMode {
        let lists_names = self.services || self.volumes || self.networks || self.models || self.profiles;
        LoadMode {
            services: self.only.clone(),
            no_consistency: self.no_consistency,
            no_normalize: self.no_normalize,
            no_path_resolution: self.no_path_resolution,
            no_env_resolution: self.no_env_resolution || lists_names,
            // Resolving digests is more than inspection: it sends image names to registries, including the values of
            // any variables in those names.
            inspect_only: !self.resolve_image_digests && !self.lock_image_digests,
            ..LoadMode::default()
        }
    }

    /// Returns the name of a given flag that requires variable interpolation, if there is one.
    fn flag_needing_interpolation(&self) -> Option<&'static str> {
        let flags = [
            ("--volumes", self.volumes),
            ("--networks", self.networks),
            ("--models", self.models),
            ("--hash", self.hash.is_some()),
            ("--profiles", self.profiles),
            ("--images", self.images),
            ("--environment", self.environment),
            ("--report", self.report),
            ("--resolve-image-digests", self.resolve_image_digests),
            ("--lock-image-digests", self.lock_image_digests),
        ];
        flags.into_iter().find(|(_, given)| *given).map(|(flag, _)| flag)
    }

    fn json(&self) -> bool {
        self.format.as_deref() == Some("json")
    }
}

/// Validates the project and prints its configuration.
pub async fn config(host: &DaemonTarget, project: &ProjectArgs, args: ConfigArgs) -> Result<()> {
    if args.format.as_deref() == Some("table") && !args.variables {
        let reason = "the table format requires --variables".into();
        return Err(Error::Flag { flag: "--format", value: "table".into(), reason });
    }

    let pinned = args.resolve_image_digests || args.lock_image_digests;
    let text = if args.variables || args.no_interpolate {
        if let Some(flag) = args.flag_needing_interpolation() {
            return Err(Error::Unsupported {
                what: format!("{flag} without variable interpolation"),
                instead: "remove --no-interpolate or --variables".into(),
            });
        }
        render_uninterpolated(&project.load_uninterpolated(args.load_mode())?, &args)?
    } else {
        let mut project = project.load_with(args.load_mode())?.project;
        if pinned {
            pin_images(host, &mut project).await?;
        }
        render_interpolated(&project, &args)?
    };

    match &args.output {
        _ if args.quiet => Ok(()),
        None => write(&text),
        Some(_) if compose::sops::has_decrypted_variables() && !args.lock_image_digests && !args.no_interpolate => {
            Err(Error::Usage("--output would write decrypted variables to disk; redirect the output instead".into()))
        }
        Some(path) => {
            std::fs::write(path, text).map_err(|source| Error::File { action: "write", path: path.clone(), source })
        }
    }
}

/// Returns the canonical YAML of a stack's Compose files, with variables interpolated unless `no_interpolate` is set.
pub fn canonical_yaml(files: Vec<std::path::PathBuf>, no_interpolate: bool) -> Result<String> {
    let project = ProjectArgs::from_files(files).as_stack();

    // The stack's name is not known yet, so no names are generated. The default network is then implied, which the
    // consistency check and the removal of unused networks cannot see.
    let mode = LoadMode { no_normalize: true, no_consistency: true, keep_unused: true, ..LoadMode::default() };
    let yaml = match no_interpolate {
        true => project.load_uninterpolated(mode)?.config_yaml(),
        false => project.load_with(LoadMode { inspect_only: true, ..mode })?.project.config_yaml(),
    };
    Ok(yaml.split_inclusive('\n').filter(|line| !line.starts_with("name: ")).collect())
}

fn lines<T: Into<String>>(names: impl IntoIterator<Item = T>) -> String {
    names.into_iter().map(|name| name.into() + "\n").collect()
}

fn render_interpolated(project: &Project, args: &ConfigArgs) -> Result<String> {
    Ok(if args.services {
        // As in Compose, each service is listed after its dependencies.
        lines(compose_spec::dependency_order(project).unwrap_or_else(|_| project.service_names()))
    } else if args.volumes {
        lines(project.volume_names())
    } else if args.networks {
        lines(project.network_names())
    } else if args.models {
        lines(project.model_names())
    } else if let Some(which) = &args.hash {
        hashes(project, which)?
    } else if args.profiles {
        lines(project.profile_names())
    } else if args.images {
        lines(project.images())
    } else if args.environment {
        lines(project.environment.iter().map(|(key, value)| format!("{key}={value}")))
    } else if args.report {
        let is_stack = project.is_stack_only();
        let options = TranslateOptions { is_stack, allows_withheld_secrets: is_stack, ..TranslateOptions::default() };
        let rows = compose_spec::report(project, &options, &LocalFiles(&StderrReporter));
        lines(rows.iter().map(|row| format!("{}: {}", row.path, row.support)))
    } else if args.lock_image_digests {
        warn_unlocked_pre_start(project);
        let lock = digests::lock_file(project);
        if args.json() { format!("{lock:#}\n") } else { compose_spec::yaml(&lock) }
    } else {
        if !args.no_consistency {
            compose_spec::check_container_names(project).map_err(|errors| Error::Compose(errors.to_string()))?;
        }
        if args.json() { format!("{:#}\n", project.config_json()) } else { project.config_yaml() }
    })
}

fn render_uninterpolated(model: &UninterpolatedModel, args: &ConfigArgs) -> Result<String> {
    if args.services && !args.variables {
        return Ok(lines(model.service_names()));
    }

    if !args.variables {
        if !args.only.is_empty() {
            eprintln!("WARNING: services cannot be selected with --no-interpolate; printing the full model");
        }
        return Ok(if args.json() { format!("{:#}\n", model.config_json()) } else { model.config_yaml() });
    }

    let variables = model.variables();
    if args.format.as_deref().is_none_or(|format| format == "table") {
        let mut table = Table::new(&["NAME", "REQUIRED", "DEFAULT VALUE", "ALTERNATE VALUE"]);
        for v in variables {
            table.row([v.name, v.required.to_string(), v.default, v.alternate]);
        }
        return Ok(table.render());
    }

    // Compose uses lower-case keys in YAML output.
    let case = |key: &str| if args.json() { key.to_owned() } else { key.to_lowercase() };
    let object = |v: &compose_spec::Variable| {
        let mut object = serde_json::Map::new();
        object.insert(case("Name"), v.name.clone().into());
        object.insert(case("DefaultValue"), v.default.clone().into());
        object.insert(case("PresenceValue"), v.alternate.clone().into());
        object.insert(case("Required"), v.required.into());
        serde_json::Value::Object(object)
    };

    let map: serde_json::Map<String, serde_json::Value> =
        variables.iter().map(|variable| (variable.name.clone(), object(variable))).collect();
    let map = serde_json::Value::Object(map);
    Ok(if args.json() { format!("{map:#}\n") } else { compose_spec::yaml(&map) })
}

fn hashes(project: &Project, which: &str) -> Result<String> {
    let names: Vec<&str> = match which {
        "*" => project.service_names(),
        list => list.split(',').collect(),
    };
    let line = |name: &str| match project.config_hash(name) {
        Some(hash) => Ok(format!("{name} {hash}\n")),
        None => Err(Error::NotFound { kind: "service", name: name.to_owned() }),
    };
    names.into_iter().map(line).collect()
}

/// Pins the project's images to their current digests. Does not pull any image.
pub async fn pin_images(host: &DaemonTarget, project: &mut Project) -> Result<()> {
    let mut client = Client::connect_or_start(host).await?;
    let digest_of = async |image: String| {
        registry::resolve_digest(&mut client, &image).await.map_err(|error| compose::Error::Registry(error.to_string()))
    };
    Ok(digests::resolve(project, digest_of).await?)
}

/// Warns that the lock file omits `pre_start` images. Merging Compose files concatenates `pre_start` lists, so a step
/// that was repeated in the lock file would run twice.
fn warn_unlocked_pre_start(project: &Project) {
    let has_image = |node: &Node| {
        let steps = node.get("pre_start").and_then(Node::as_list).unwrap_or_default();
        steps.iter().any(|step| step.get("image").is_some())
    };
    for name in project.services.iter().filter(|(_, node)| has_image(node)).map(|(name, _)| name) {
        eprintln!(
            "WARNING: service {name:?}: --lock-image-digests does not include pre_start images; use the full output of --resolve-image-digests to pin them"
        );
    }
}
