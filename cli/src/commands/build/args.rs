//! Command-line arguments of `orca build`.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use api::image::{BuildDone, BuildStart};
use build_client::{BuildSources, DOCKERFILE, Dockerfile, Fetcher, keeps_git_dir};
use clap::Args;
use model::{ContainerSpec, HostEntry, Limits, Resources, Ulimit};
use oci::Reference;

use super::input::{NamedContexts, parse_remote, read_dockerfile, resolve_sources};
use super::output::Export;
use super::progress::{BuildProgress, ProgressMode, report_check};
use super::remote_cache::parse_caches;
use super::session::{BuildJob, execute};
use super::ssh_agent::SshAgent;
use crate::client::{Client, DaemonTarget};
use crate::error::{Error, Result};
use crate::opts::flags;
use crate::output::format;
use crate::output::options::warn;

/// The maximum size of a build secret, in bytes.
const SECRET_LIMIT: u64 = 500 << 10;

/// Arguments of `orca build`.
#[derive(Debug, Args)]
pub struct BuildArgs {
    /// Name or URL of the Dockerfile, or - for standard input (default: PATH/Dockerfile)
    #[arg(short, long, value_name = "FILE")]
    file: Option<String>,
    /// Name and optionally a tag for the image
    #[arg(short, long, value_name = "NAME[:TAG]")]
    tag: Vec<String>,
    /// Set a build-time variable; KEY alone takes its value from the environment
    #[arg(long, value_name = "KEY[=VALUE]")]
    build_arg: Vec<String>,
    /// Add a label to the image
    #[arg(long, value_name = "KEY[=VALUE]")]
    label: Vec<String>,
    /// Add an annotation to a pushed or exported image; LEVEL is manifest (default), index, manifest-descriptor or
    /// index-descriptor
    #[arg(long, value_name = "[LEVEL:]KEY=VALUE")]
    annotation: Vec<String>,
    /// Stage to build (default: the last one)
    #[arg(long, value_name = "STAGE")]
    target: Option<String>,
    /// Run every step again, ignoring the cache
    #[arg(long)]
    no_cache: bool,
    /// Run the steps of these stages again, ignoring the cache
    #[arg(long, value_name = "STAGE", value_delimiter = ',')]
    no_cache_filter: Vec<String>,
    /// Check the registry for newer versions of the images that the build uses
    #[arg(long)]
    pull: bool,
    /// Print only the ID of the built image
    #[arg(short, long)]
    quiet: bool,
    /// How to show progress: auto, plain, tty, quiet or rawjson
    #[arg(long, default_value = "auto", value_name = "TYPE", env = "BUILDKIT_PROGRESS", value_parser = ProgressMode::parse)]
    progress: ProgressMode,
    /// Save the image's ID in this file
    #[arg(long, value_name = "FILE")]
    iidfile: Option<String>,
    /// Save a JSON description of the result in this file
    #[arg(long, value_name = "FILE")]
    metadata_file: Option<String>,
    /// Set the target platforms, such as linux/amd64,linux/arm64; with several, the node stores only the image for its
    /// own platform
    #[arg(long, env = "DOCKER_DEFAULT_PLATFORM", value_delimiter = ',')]
    platform: Vec<String>,
    /// Output destination: type=local|tar|oci|docker|image|registry|cacheonly,dest=PATH, a directory, or - for a tar
    /// archive on standard output
    #[arg(short, long, value_name = "OUTPUT")]
    output: Vec<String>,
    /// Load the result into the node's image store (default)
    #[arg(long)]
    load: bool,
    /// Also push the image, with all its platforms, to the registry of each tag
    #[arg(long)]
    push: bool,
    /// File or environment variable to expose to RUN --mount=type=secret: id=ID[,src=FILE|,env=NAME]
    #[arg(long, value_name = "SECRET")]
    secret: Vec<String>,
    /// Additional build context: NAME=DIRECTORY, NAME=URL, NAME=docker-image://IMAGE or
    /// NAME=oci-layout://DIRECTORY[:TAG|@DIGEST]
    #[arg(long, value_name = "NAME=SOURCE")]
    build_context: Vec<String>,
    /// Let RUN --mount=type=ssh use an SSH agent or keys: default, ID=SOCKET or ID=KEY[,KEY]
    #[arg(long, value_name = "ID[=SOCKET|KEY]")]
    ssh: Vec<String>,
    /// External cache source: NAME, type=registry,ref=NAME or type=local,src=DIRECTORY
    #[arg(long, value_name = "CACHE")]
    cache_from: Vec<String>,
    /// Cache export destination: NAME, type=registry,ref=NAME or type=local,dest=DIRECTORY; mode=max exports all
    /// stages; type=inline is always enabled
    #[arg(long, value_name = "CACHE")]
    cache_to: Vec<String>,
    /// Grant the build an entitlement: device, network.host or security.insecure
    #[arg(long, value_name = "ENTITLEMENT", value_delimiter = ',', hide_possible_values = true)]
    #[arg(value_parser = ["device", "network.host", "security.insecure", ""])]
    allow: Vec<String>,
    /// Check the Dockerfile for problems without building
    #[arg(long)]
    check: bool,
    /// Build the Dockerfile, or only check it
    #[arg(long, value_name = "METHOD", value_parser = ["build", "check"])]
    call: Option<String>,
    /// Network that RUN instructions use: default, none or host
    #[arg(long, value_name = "NETWORK", hide_possible_values = true, value_parser = ["default", "none", "host", ""])]
    network: Option<String>,
    /// Add an entry to /etc/hosts for RUN instructions
    #[arg(long, value_name = "HOST:ADDRESS", value_delimiter = ',', value_parser = flags::extra_host)]
    add_host: Vec<HostEntry>,
    /// Size of /dev/shm for RUN instructions
    #[arg(long, value_name = "BYTES", value_parser = flags::bytes)]
    shm_size: Option<u64>,
    /// Ulimit for RUN instructions: NAME=SOFT[:HARD]
    #[arg(long, value_name = "LIMIT", value_parser = flags::ulimit)]
    ulimit: Vec<(String, Ulimit)>,
    /// Run the RUN instructions below this cgroup
    #[arg(long, value_name = "PARENT")]
    cgroup_parent: Option<String>,
    /// Memory limit for RUN instructions
    #[arg(short, long, value_name = "BYTES", value_parser = flags::bytes)]
    memory: Option<u64>,
    /// Limit on memory plus swap, or -1 for unlimited swap
    #[arg(long, value_name = "BYTES", value_parser = flags::memory_swap)]
    memory_swap: Option<i64>,
    /// Relative share of CPU time for RUN instructions
    #[arg(short, long, value_name = "WEIGHT")]
    cpu_shares: Option<u64>,
    /// Length of the period for --cpu-quota, in microseconds
    #[arg(long, value_name = "MICROSECONDS")]
    cpu_period: Option<u64>,
    /// CPU time allowed per period, in microseconds
    #[arg(long, value_name = "MICROSECONDS")]
    cpu_quota: Option<i64>,
    /// Use only these CPUs, such as 0-2,4
    #[arg(long, value_name = "CPUS")]
    cpuset_cpus: Option<String>,
    /// Use only these NUMA memory nodes, such as 0-1
    #[arg(long, value_name = "NODES")]
    cpuset_mems: Option<String>,

    /// Build context: a directory, a git repository (URL[#REF[:DIRECTORY]]), the URL of an archive or Dockerfile, or -
    /// to read either from standard input
    path: String,
}

/// Builds an image from a Dockerfile.
pub async fn build(host: &DaemonTarget, args: BuildArgs) -> Result<()> {
    let mode = if args.quiet { ProgressMode::Quiet } else { args.progress };
    if let Some(path) =
        non_empty(&args.iidfile).filter(|path| std::fs::symlink_metadata(path).is_ok_and(|file| file.is_file()))
    {
        // A failed build must not leave the ID of an earlier one. If this fails, writing the file reports why.
        let _ = std::fs::remove_file(path);
    }

    let job = args.job(mode)?;
    let is_stdout_used = job.exports.iter().any(|export| export.output.is_stdout());
    let mut client = Client::connect_or_start(host).await?;
    let done = execute(&mut client, job, &mut BuildProgress::new(mode, None)).await?;
    args.report_result(&done, mode, is_stdout_used)
}

/// Returns the value of a flag. As in buildx, the empty value of an unset shell variable counts as none.
fn non_empty(value: &Option<String>) -> Option<&str> {
    value.as_deref().filter(|value| !value.is_empty())
}

/// Like [`non_empty`], for a flag that can be repeated.
fn all_non_empty(values: &[String]) -> impl Iterator<Item = &str> {
    values.iter().map(String::as_str).filter(|value| !value.is_empty())
}

impl BuildArgs {
    fn job(&self, mode: ProgressMode) -> Result<BuildJob> {
        let exports = self.exports()?;
        let (cache_from, cache_to) = parse_caches(&self.cache_from, &self.cache_to)?;
        let agents = all_non_empty(&self.ssh).map(SshAgent::parse).collect::<Result<Vec<_>>>()?;
        let request = self.request(&agents)?;

        let fetcher = Fetcher::for_user(warn).with_secrets(request.secrets.clone());
        let BuildSources { dockerfile, context, no_context_reason } =
            self.sources(keeps_git_dir(&request.args), &fetcher)?;
        let named = all_non_empty(&self.build_context).map(parse_context).collect::<Result<Vec<_>>>()?;
        let NamedContexts { sources, files: mut contexts, layouts } =
            NamedContexts::read(named, cache_from.len(), &fetcher)?;
        contexts.extend(context.map(|context| (String::new(), context)));

        let start = BuildStart {
            dockerfile: dockerfile.text,
            name: dockerfile.name,
            contexts: sources,
            context_error: no_context_reason,
            ..request
        };
        Ok(BuildJob { start, contexts, layouts, agents, cache_from, cache_to, exports, quiet: mode.is_quiet() })
    }

    fn exports(&self) -> Result<Vec<Export>> {
        let exports = Export::from_flags(&self.output, self.push, self.load)?;
        for Export { options, .. } in &exports {
            if options.push && options.names.is_empty() && self.tag.is_empty() {
                return Err(Error::Usage("a tag is needed to push the image: set one with --tag".into()));
            }
            if let Some(warning) = &options.warning {
                warn(warning);
            }
        }
        Ok(exports)
    }

    fn is_check(&self) -> bool {
        self.check || self.call.as_deref() == Some("check")
    }

    fn sources(&self, keep_git_dir: bool, fetcher: &Fetcher) -> Result<BuildSources> {
        let named = non_empty(&self.file);
        let name = named.filter(|name| *name != "-").unwrap_or(DOCKERFILE);
        if self.path == "-" {
            return Ok(BuildSources::from_reader(std::io::stdin().lock(), name, None, fetcher)?);
        }

        let text = match named {
            Some("-") => Some(Dockerfile { name: name.to_owned(), text: read_stdin()?, path: None }),
            Some(url) if url.starts_with("http://") || url.starts_with("https://") => {
                Some(resolve_sources(url, DOCKERFILE, None, false, fetcher)?.dockerfile)
            }
            // With a local context, the Dockerfile may be outside the context directory.
            Some(file) if parse_remote(&self.path)?.is_none() => Some(read_dockerfile(Path::new(file))?),
            _ => None,
        };
        resolve_sources(&self.path, name, text, keep_git_dir, fetcher)
    }

    /// Returns the settings of the build, without its inputs and outputs.
    fn request(&self, agents: &[SshAgent]) -> Result<BuildStart> {
        for tag in &self.tag {
            let parsed = tag.parse::<Reference>();
            parsed.map_err(|error| Error::Flag { flag: "--tag", value: tag.clone(), reason: error.to_string() })?;
        }

        let args = parse_build_args(&self.build_arg)?;
        let source_date_epoch = source_date_epoch(&args)?;
        Ok(BuildStart {
            target: self.target.clone().unwrap_or_default(),
            args,
            tags: self.tag.clone(),
            annotations: self.annotation.clone(),
            labels: flags::labels(&self.label),
            no_cache: self.no_cache,
            no_cache_filter: self.no_cache_filter.clone(),
            platform: Some(all_non_empty(&self.platform).collect::<Vec<_>>().join(",")),
            secrets: all_non_empty(&self.secret).map(read_secret).collect::<Result<_>>()?,
            network: non_empty(&self.network).map(str::to_owned),
            container: Some(self.run_container_spec().into()),
            source_date_epoch,
            insecure: self.allow.iter().any(|what| what == "security.insecure"),
            host_network: self.allow.iter().any(|what| what == "network.host"),
            devices: self.allow.iter().any(|what| what == "device"),
            check: self.is_check(),
            pull: self.pull,
            ssh: agents.iter().map(|agent| agent.id.clone()).collect(),
            ..BuildStart::default()
        })
    }

    /// Returns the container settings shared by all `RUN` instructions.
    fn run_container_spec(&self) -> ContainerSpec {
        let limits = Limits {
            memory: self.memory,
            memory_swap: self.memory_swap,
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

    fn report_result(&self, done: &BuildDone, mode: ProgressMode, is_stdout_used: bool) -> Result<()> {
        let write = |path: &str, text: String| {
            std::fs::write(path, text).map_err(|source| Error::File { action: "write", path: path.into(), source })
        };
        if let Some(path) = non_empty(&self.metadata_file) {
            write(path, format!("{:#}\n", metadata(done)))?;
        }
        if self.is_check() {
            return report_check("", done, mode);
        }

        let Some(id) = &done.id else { return Ok(()) };
        if let Some(path) = non_empty(&self.iidfile) {
            write(path, id.clone())?;
        }

        if mode == ProgressMode::Quiet {
            return if is_stdout_used { Ok(()) } else { format::write(&format!("{id}\n")) };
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

/// Returns the content of `--metadata-file`.
fn metadata(done: &BuildDone) -> serde_json::Value {
    let fields = [
        ("containerimage.config.digest", done.id.clone()),
        ("containerimage.digest", done.digest.clone()),
        ("image.name", (!done.names.is_empty()).then(|| done.names.join(","))),
    ];
    fields.into_iter().filter_map(|(key, value)| Some((key, value?))).collect()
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
                if let Some(value) = flags::variable(item) {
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
        (_, Some(name)) => from_env(&name).unwrap_or_else(|| {
            warn(&format!("secret {id} is empty, because {name} is not set"));
            Vec::new()
        }),
        (None, None) if from_env(&id).is_some() => from_env(&id).unwrap_or_default(),
        (source, None) => {
            let path = PathBuf::from(source.unwrap_or_else(|| id.clone()));
            let read = std::fs::File::open(&path).and_then(|file| model::input::read(file, model::input::FILE_MAX));
            let data = read.map_err(|source| Error::File { action: "read the secret", path: path.clone(), source })?;
            compose::sops::decrypt(&path, data)?
        }
    };
    if data.len() as u64 > SECRET_LIMIT {
        return Err(invalid(format!("the secret is larger than {SECRET_LIMIT} bytes")));
    }
    Ok((id, data))
}

fn read_stdin() -> Result<Vec<u8>> {
    model::input::read(std::io::stdin().lock(), build_client::DOCKERFILE_SIZE_LIMIT as u64)
        .map_err(|source| Error::Terminal { action: "read the Dockerfile from standard input", source })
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
            assert!(read_secret(text).unwrap().1.is_empty(), "{text}");
        }
    }
}
