//! Command-line arguments of `orca build`.

use std::collections::{BTreeMap, BTreeSet};
use std::io::Read;
use std::path::PathBuf;

use api::image::{BuildDone, BuildStart};
use builder::client::{BuildSources, DOCKERFILE, Dockerfile, keeps_git_dir};
use clap::Args;
use model::{ContainerSpec, HostEntry, Limits, Resources, Ulimit};
use oci::Reference;

use super::input::{NamedContexts, parse_remote, read_dockerfile, resolve_sources};
use super::output::Output;
use super::progress::{BuildProgress, ProgressMode, report_check};
use super::remote_cache::{CacheLocation, CacheTo};
use super::session::{BuildJob, execute};
use super::ssh_agent::SshAgent;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::opts::flags;
use crate::output::format;

/// The maximum size of a build secret, in bytes.
const SECRET_LIMIT: u64 = 500 << 10;

/// Arguments of `orca build`.
#[derive(Debug, Args)]
pub struct BuildArgs {
    /// Name of the Dockerfile, or - for standard input (default: PATH/Dockerfile)
    #[arg(short, long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Name and optionally a tag for the image
    #[arg(short, long, value_name = "NAME[:TAG]")]
    tag: Vec<String>,
    /// Set a build-time variable; KEY alone takes its value from the environment
    #[arg(long, value_name = "KEY[=VALUE]")]
    build_arg: Vec<String>,
    /// Set metadata for the image
    #[arg(long, value_name = "KEY[=VALUE]")]
    label: Vec<String>,
    /// Set the target build stage (default: the last stage)
    #[arg(long, value_name = "STAGE")]
    target: Option<String>,
    /// Do not use the cache when building the image
    #[arg(long)]
    no_cache: bool,
    /// Do not use the cache for the specified stages
    #[arg(long, value_name = "STAGE", value_delimiter = ',')]
    no_cache_filter: Vec<String>,
    /// Always attempt to pull all referenced images
    #[arg(long)]
    pull: bool,
    /// Suppress the build output and print the image ID on success
    #[arg(short, long)]
    quiet: bool,
    /// Set the type of progress output: auto, plain, tty, quiet or rawjson
    #[arg(long, default_value = "auto", value_name = "TYPE", env = "BUILDKIT_PROGRESS", value_parser = ProgressMode::parse)]
    progress: ProgressMode,
    /// Write the image ID to a file
    #[arg(long, value_name = "FILE")]
    iidfile: Option<PathBuf>,
    /// Write build result metadata to a file as JSON
    #[arg(long, value_name = "FILE")]
    metadata_file: Option<PathBuf>,
    /// Set the target platforms, such as linux/amd64,linux/arm64; with several, the node stores only the image for its
    /// own platform
    #[arg(long, env = "DOCKER_DEFAULT_PLATFORM", value_delimiter = ',')]
    platform: Vec<String>,
    /// Output destination: type=local|tar|oci|docker|image|registry|cacheonly,dest=PATH, a directory, or - for a tar
    /// archive on standard output
    #[arg(short, long, value_name = "OUTPUT", value_parser = Output::parse)]
    output: Option<Output>,
    /// Load the result into the node's image store (default)
    #[arg(long, conflicts_with = "output")]
    load: bool,
    /// Also push the image, with all its platforms, to the registry of each tag
    #[arg(long, conflicts_with = "output")]
    push: bool,
    /// File or environment variable to expose to RUN --mount=type=secret: id=ID[,src=FILE|,env=NAME]
    #[arg(long, value_name = "SECRET")]
    secret: Vec<String>,
    /// Additional build context: NAME=DIRECTORY, NAME=URL, NAME=docker-image://IMAGE or
    /// NAME=oci-layout://DIRECTORY[:TAG|@DIGEST]
    #[arg(long, value_name = "NAME=SOURCE")]
    build_context: Vec<String>,
    /// SSH agent socket or keys to expose to RUN --mount=type=ssh: default, ID=SOCKET or ID=KEY[,KEY]
    #[arg(long, value_name = "ID[=SOCKET|KEY]")]
    ssh: Vec<String>,
    /// External cache source: NAME, type=registry,ref=NAME or type=local,src=DIRECTORY
    #[arg(long, value_name = "CACHE", value_parser = CacheLocation::parse)]
    cache_from: Vec<CacheLocation>,
    /// Cache export destination: NAME, type=registry,ref=NAME or type=local,dest=DIRECTORY; mode=max exports all
    /// stages; type=inline is always enabled
    #[arg(long, value_name = "CACHE", value_parser = CacheTo::parse)]
    cache_to: Vec<CacheTo>,
    /// Allow an extra privileged entitlement: device, network.host or security.insecure
    #[arg(long, value_name = "ENTITLEMENT", value_delimiter = ',', value_parser = ["device", "network.host", "security.insecure"])]
    allow: Vec<String>,
    /// Check the Dockerfile for problems without building
    #[arg(long)]
    check: bool,
    /// Set the networking mode for RUN instructions: default, none or host
    #[arg(long, value_name = "NETWORK", value_parser = ["default", "none", "host"])]
    network: Option<String>,
    /// Add a custom host-to-IP mapping for RUN instructions
    #[arg(long, value_name = "HOST:ADDRESS", value_parser = flags::extra_host)]
    add_host: Vec<HostEntry>,
    /// Size of /dev/shm for RUN instructions
    #[arg(long, value_name = "BYTES", value_parser = flags::bytes)]
    shm_size: Option<u64>,
    /// Ulimit for RUN instructions: NAME=SOFT[:HARD]
    #[arg(long, value_name = "LIMIT", value_parser = flags::ulimit)]
    ulimit: Vec<(String, Ulimit)>,
    /// Set the parent cgroup for RUN instructions
    #[arg(long, value_name = "PARENT")]
    cgroup_parent: Option<String>,
    /// Memory limit for RUN instructions
    #[arg(short, long, value_name = "BYTES", value_parser = flags::bytes)]
    memory: Option<u64>,
    /// Limit on memory plus swap
    #[arg(long, value_name = "BYTES", value_parser = flags::bytes)]
    memory_swap: Option<u64>,
    /// CPU shares (relative weight) for RUN instructions
    #[arg(short, long, value_name = "WEIGHT")]
    cpu_shares: Option<u64>,
    /// Limit the CPU CFS (Completely Fair Scheduler) period
    #[arg(long, value_name = "MICROSECONDS")]
    cpu_period: Option<u64>,
    /// Limit the CPU CFS (Completely Fair Scheduler) quota
    #[arg(long, value_name = "MICROSECONDS")]
    cpu_quota: Option<i64>,
    /// CPUs in which to allow execution, such as 0-2,4
    #[arg(long, value_name = "CPUS")]
    cpuset_cpus: Option<String>,
    /// Memory nodes in which to allow execution, such as 0-1
    #[arg(long, value_name = "NODES")]
    cpuset_mems: Option<String>,

    /// Build context: a directory, a git repository (URL[#REF[:DIRECTORY]]), the URL of an archive or Dockerfile, or -
    /// to read either from standard input
    path: String,
}

/// Builds an image from a Dockerfile.
pub async fn build(host: &DaemonTarget, args: BuildArgs) -> Result<()> {
    let mode = if args.quiet { ProgressMode::Quiet } else { args.progress };
    let output = args.output();
    let given = parse_build_args(&args.build_arg)?;
    let BuildSources { dockerfile, context, no_context_reason } = args.sources(keeps_git_dir(&given))?;
    let agents = args.ssh.iter().map(|text| SshAgent::parse(text)).collect::<Result<Vec<_>>>()?;
    let mut start = args.start(&dockerfile, no_context_reason, &output, given, &agents)?;
    let NamedContexts { sources, files: mut contexts, layouts } = args.contexts()?;
    start.contexts = sources;
    contexts.extend(context.map(|context| (String::new(), context)));

    let mut client = Client::connect_or_start(host).await?;
    let mut show = BuildProgress::new(mode, None);
    let cache_from = args.cache_from.clone();
    let cache_to = args.cache_to.clone();
    let job = BuildJob { start, contexts, layouts, agents, cache_from, cache_to, output, quiet: mode.is_quiet() };
    let done = execute(&mut client, job, &mut show).await?;
    args.report_result(&done, mode)
}

impl BuildArgs {
    fn output(&self) -> Output {
        if self.push { Output::Pushed(None) } else { self.output.clone().unwrap_or_default() }
    }

    fn sources(&self, keep_git_dir: bool) -> Result<BuildSources> {
        let named = self.file.as_ref().map(|file| file.to_string_lossy().into_owned());
        let name = named.as_deref().filter(|name| *name != "-").unwrap_or(DOCKERFILE);
        if self.path == "-" {
            let fetcher = builder::client::Fetcher::for_user(crate::output::options::warn);
            return Ok(BuildSources::from_reader(std::io::stdin().lock(), name, None, &fetcher)?);
        }

        let text = match &self.file {
            Some(_) if named.as_deref() == Some("-") => {
                Some(Dockerfile { name: name.to_owned(), text: read_stdin()?, path: None })
            }
            // With a local context, the Dockerfile may be outside the context directory.
            Some(file) if parse_remote(&self.path)?.is_none() => Some(read_dockerfile(file)?),
            _ => None,
        };
        resolve_sources(&self.path, name, text, keep_git_dir)
    }

    fn start(
        &self,
        dockerfile: &Dockerfile,
        problem: Option<String>,
        output: &Output,
        args: BTreeMap<String, String>,
        agents: &[SshAgent],
    ) -> Result<BuildStart> {
        let mut tags = self.tag.clone();
        if let Output::Named(names) | Output::Pushed(Some(names)) = output {
            tags.extend(names.split(',').map(str::to_owned));
        }

        for tag in &tags {
            let parsed = tag.parse::<Reference>();
            parsed.map_err(|error| Error::Flag { flag: "--tag", value: tag.clone(), reason: error.to_string() })?;
        }

        if tags.is_empty() && output.is_pushed() {
            return Err(Error::Usage("a tag is needed to push the image: set one with --tag".into()));
        }

        let source_date_epoch = source_date_epoch(&args)?;
        Ok(BuildStart {
            dockerfile: dockerfile.text.clone(),
            name: dockerfile.name.clone(),
            target: self.target.clone().unwrap_or_default(),
            args,
            tags,
            labels: flags::labels(&self.label),
            no_cache: self.no_cache,
            no_cache_filter: self.no_cache_filter.clone(),
            platform: Some(self.platform.join(",")),
            contexts: BTreeMap::new(),
            secrets: self.secret.iter().map(|text| read_secret(text)).collect::<Result<_>>()?,
            network: self.network.clone(),
            container: Some(self.run_container_spec().into()),
            source_date_epoch,
            export: 0,
            insecure: self.allow.iter().any(|what| what == "security.insecure"),
            host_network: self.allow.iter().any(|what| what == "network.host"),
            devices: self.allow.iter().any(|what| what == "device"),
            check: self.check,
            context_error: problem,
            pull: self.pull,
            ssh: agents.iter().map(|agent| agent.id.clone()).collect(),
            ..BuildStart::default()
        })
    }

    fn contexts(&self) -> Result<NamedContexts> {
        let sources: Vec<_> = self.build_context.iter().map(|text| parse_context(text)).collect::<Result<_>>()?;
        NamedContexts::read(sources, self.cache_from.len())
    }

    /// Returns the container settings shared by all `RUN` instructions.
    fn run_container_spec(&self) -> ContainerSpec {
        let limits = Limits {
            memory: self.memory,
            memory_swap: self.memory_swap.and_then(|bytes| i64::try_from(bytes).ok()),
            cpu_shares: self.cpu_shares,
            cpu_period: self.cpu_period,
            cpu_quota: self.cpu_quota,
            cpuset: self.cpuset_cpus.clone(),
            cpuset_mems: self.cpuset_mems.clone(),
            ..Limits::default()
        };

        ContainerSpec {
            extra_hosts: self.add_host.clone(),
            shm_size: self.shm_size,
            ulimits: self.ulimit.iter().cloned().collect(),
            cgroup_parent: self.cgroup_parent.clone(),
            resources: Resources { limits, ..Resources::default() },
            ..ContainerSpec::default()
        }
    }

    fn report_result(&self, done: &BuildDone, mode: ProgressMode) -> Result<()> {
        let write = |path: &PathBuf, text: String| {
            std::fs::write(path, text).map_err(|source| Error::File { action: "write", path: path.clone(), source })
        };
        if self.check {
            return report_check("", done, mode);
        }

        let Some(id) = &done.id else { return Ok(()) };
        if let Some(path) = &self.iidfile {
            write(path, id.clone())?;
        }

        if let Some(path) = &self.metadata_file {
            let mut metadata = serde_json::json!({
                "containerimage.config.digest": id,
                "containerimage.digest": done.digest,
            });
            if !done.names.is_empty() {
                metadata["image.name"] = done.names.join(",").into();
            }
            write(path, format!("{metadata:#}\n"))?;
        }

        if mode == ProgressMode::Quiet {
            return if self.output().is_stdout() { Ok(()) } else { format::write(&format!("{id}\n")) };
        }
        if mode == ProgressMode::Json {
            return Ok(());
        }

        let names: BTreeSet<&String> = done.names.iter().collect();
        eprintln!("writing image {id} done");
        names.iter().for_each(|name| eprintln!("naming to {name} done"));
        Ok(())
    }
}

/// Parses a `--build-context` value, `NAME=SOURCE`.
fn parse_context(text: &str) -> Result<(&str, &str)> {
    let flag = "--build-context";
    let reason = "expected NAME=SOURCE".into();
    text.split_once('=').ok_or_else(|| Error::Flag { flag, value: text.to_owned(), reason })
}

/// Parses `--build-arg` values. A bare `KEY` takes its value from the environment and is skipped if the variable is
/// unset.
fn parse_build_args(items: &[String]) -> Result<BTreeMap<String, String>> {
    let mut args = BTreeMap::new();
    for item in items {
        match item.split_once('=') {
            Some((key, value)) => drop(args.insert(key.to_owned(), value.to_owned())),
            None => {
                if let Ok(value) = std::env::var(item) {
                    args.insert(item.clone(), value);
                }
            }
        }
    }
    Ok(args)
}

/// Returns `SOURCE_DATE_EPOCH` in Unix seconds, from the build arguments or else from the environment.
pub fn source_date_epoch(args: &BTreeMap<String, String>) -> Result<Option<i64>> {
    const NAME: &str = "SOURCE_DATE_EPOCH";
    let text = args.get(NAME).cloned().or_else(|| std::env::var(NAME).ok());
    let Some(value) = text.filter(|text| !text.is_empty()) else { return Ok(None) };
    let invalid = |_| Error::Flag { flag: NAME, value: value.clone(), reason: "expected seconds since 1970".into() };
    value.parse().map(Some).map_err(invalid)
}

/// Parses a `--secret` value, `id=ID[,src=FILE|,env=NAME]`, and returns the secret's ID and data. With `type=env`,
/// `src` names a variable.
fn read_secret(text: &str) -> Result<(String, Vec<u8>)> {
    let invalid = |reason: String| Error::Flag { flag: "--secret", value: text.to_owned(), reason };
    let mut id = None;
    let mut source = None;
    let mut variable = None;
    let mut is_env = false;
    for field in model::csv::fields(text).map_err(|error| invalid(error.to_string()))? {
        match field.split_once('=') {
            Some(("id", value)) => id = Some(value.to_owned()),
            Some(("src" | "source", value)) => source = Some(value.to_owned()),
            Some(("env", value)) => variable = Some(value.to_owned()),
            Some(("type", kind @ ("file" | "env"))) => is_env = kind == "env",
            _ => return Err(invalid(format!("unknown field {field:?}: expected id=, src= or env="))),
        }
    }

    let id = id.filter(|id| !id.is_empty()).ok_or_else(|| invalid("id is required".into()))?;
    if is_env && variable.is_none() {
        variable = Some(source.take().unwrap_or_else(|| id.clone()));
    }

    let from_env = |name: &str| std::env::var_os(name).map(std::os::unix::ffi::OsStringExt::into_vec);
    let data = match (source, variable) {
        (_, Some(name)) => from_env(&name).ok_or_else(|| invalid(format!("{name} is not set")))?,
        (None, None) if from_env(&id).is_some() => from_env(&id).unwrap_or_default(),
        (source, None) => {
            let path = PathBuf::from(source.unwrap_or_else(|| id.clone()));
            let mut data = Vec::new();
            let read = std::fs::File::open(&path).and_then(|file| file.take(SECRET_LIMIT + 1).read_to_end(&mut data));
            read.map_err(|source| Error::File { action: "read the secret", path, source })?;
            data
        }
    };
    if data.len() as u64 > SECRET_LIMIT {
        return Err(invalid(format!("the secret is larger than {SECRET_LIMIT} bytes")));
    }
    Ok((id, data))
}

fn read_stdin() -> Result<Vec<u8>> {
    let mut text = Vec::new();
    let limit = builder::dockerfile::SIZE_LIMIT as u64 + 1;
    let read = std::io::stdin().lock().take(limit).read_to_end(&mut text);
    read.map_err(|source| Error::Terminal { action: "read standard input", source })?;
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn source_date_epoch_is_read_from_build_args() {
        let epoch = |text: &str| source_date_epoch(&BTreeMap::from([("SOURCE_DATE_EPOCH".into(), text.into())]));
        assert_eq!((epoch("17").unwrap(), epoch("").unwrap()), (Some(17), None));
        assert!(epoch("today").unwrap_err().to_string().contains("seconds since 1970"));
    }

    #[test]
    fn env_secret_is_never_read_from_a_file() {
        assert_eq!(read_secret("type=env,id=x,src=PATH").unwrap().1, std::env::var("PATH").unwrap().into_bytes());
        for text in ["type=env,id=x,src=/etc/passwd", "type=env,id=/etc/passwd"] {
            assert!(read_secret(text).unwrap_err().to_string().contains("is not set"), "{text}");
        }
    }
}
