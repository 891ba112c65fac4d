//! Loads Compose files into a typed project and translates the project into a [`model::Stack`]. Pure: files are read
//! through [`Files`], and the environment is passed as a map.
//!
//! Each stage is a module. A file passes through them in this order:
//!
//! | module | purpose |
//! |---|---|
//! | `load::discover` | finds the Compose files, the project directory and the env files |
//! | [`yaml`] | parses text into [`node`] trees with source positions; handles go-yaml scalars, merge keys and alias limits |
//! | [`interpolate`] | substitutes `${NAME:-default}` in values and casts the results; [`dotenv`] parses `.env` and `env_file` |
//! | `pipeline::include`, `pipeline::extends`, [`merge`] | merge multiple files and extended services into one model |
//! | [`schema`] | checks keys and value types |
//! | [`canonical`] | expands short syntax to long syntax |
//! | `groups` | finds the sidecars and init steps of each service |
//! | [`paths`], [`normalize`] | resolve paths and add defaults, names and implied dependencies |
//! | [`typed`] | converts each attribute to a single representation |
//! | [`profiles`], [`validate`], [`environment`] | select services, check consistency and read their env files |
//! | [`project`], [`uninterpolated`], [`config`] | hold the loaded project and its uninterpolated form, and print them |
//! | [`publish`] | lists and rewrites the file references of a Compose file for publishing |
//! | [`privileges`](mod@privileges) | lists the host access that a project requests, to confirm remote files |
//! | `locate` | finds the position of a setting, for problems that the daemon reports |
//! | [`watch`] | parses `develop.watch` |
//! | [`translate`] | converts the project to a [`model::Stack`] and reports each setting that has no effect |
#![forbid(unsafe_code)]
#![cfg_attr(test, allow(clippy::unwrap_used))]

mod budget;
mod canonical;
mod config;
mod content;
pub mod dotenv;
mod env;
mod environment;
mod error;
mod files;
mod groups;
mod interpolate;
mod key_path;
mod load;
mod locate;
mod merge;
pub mod node;
mod normalize;
mod paths;
mod pipeline;
mod privileges;
mod profiles;
mod project;
pub mod publish;
mod references;
mod routes;
mod schema;
mod service;
mod suggest;
mod translate;
mod typed;
mod uninterpolated;
mod validate;
pub mod watch;
mod yaml;

pub use typed::{ShellWordsError, shell_words};

pub use budget::{Budget, LIMIT_MIB as BUDGET_MIB};
pub use config::hash::sha256_hex;
pub use config::json::escape_dollars;
pub use config::yaml::to_string as yaml;
pub use content::{BASE64_ATTRIBUTE, WITHHELD_ATTRIBUTE};
pub use error::{Error, Errors, Position, Warning};
pub use files::{FileError, Files, PackError, Packed};
pub use interpolate::variables::Variable;
pub use load::{LoadOptions, LoadResult, load, load_environment, load_uninterpolated};
pub use locate::ResourceKind;
pub use privileges::{Privilege, privileges};
pub use project::{Project, STACK_ATTRIBUTE, Services};
pub use schema::attributes;
pub use service::Service;
pub use translate::{
    AiModel, BuildConfig, NON_CONTAINER_ATTRIBUTES, Provider, ReportRow, ServiceVariables, Support, TranslateOptions,
    Translation, UnusedResources, all_dependents, build, dependents, model_variables, models, providers, report,
    translate, unused_resources,
};
pub use uninterpolated::UninterpolatedModel;
pub use validate::{check_container_names, dependency_order};
pub use yaml::parse_manifests;
