//! Applies Dockerfile instructions to an image config.

use oci::manifest::{PORT_LIMIT, RunConfig, Unit};

use super::{Command, Expander, Kind, Reason, check_size};

/// Applies an instruction that only modifies the config. Other instructions are ignored.
///
/// # Errors
/// Returns the reason if the instruction is invalid.
pub fn apply(config: &mut RunConfig, kind: &Kind, expander: &Expander<'_>) -> Result<(), Reason> {
    match kind {
        Kind::Cmd(own) => config.cmd = Some(command(config, own)),
        Kind::Entrypoint(own) => config.entrypoint = Some(command(config, own)),
        Kind::Env(pairs) => {
            for (key, value) in expand_pairs(pairs, expander, config)? {
                config.set_env(&key, &value);
            }
        }
        Kind::Label(pairs) => {
            let labels = expand_pairs(pairs, expander, config)?;
            config.labels.extend(labels);
        }
        Kind::Expose(words) => {
            let mut count = 0;
            // A variable may expand to several ports.
            for port in expander.expand_words(words)?.iter().flat_map(|word| word.split_whitespace()) {
                let ports = parse_ports(port)?;
                count += ports.len();
                if count > PORT_LIMIT {
                    return Err(format!("EXPOSE lists more than {PORT_LIMIT} ports"));
                }
                config.exposed_ports.extend(ports.into_iter().map(|port| (port, Unit {})));
            }
        }
        Kind::Healthcheck(check) => config.healthcheck = Some(check.clone()),
        Kind::Onbuild(trigger) => config.on_build.push(trigger.clone()),
        Kind::Stopsignal(text) => config.stop_signal = Some(parse_signal(&expander.expand_word(text)?)?),
        Kind::Shell(shell) => config.shell = Some(shell.clone()),
        Kind::User(text) => config.user = expander.expand_word(text)?,
        Kind::Volume(words) => {
            for word in words {
                let path = expander.expand_word(word)?;
                if path.trim().is_empty() {
                    return Err("VOLUME specified can not be an empty string".to_owned());
                }
                check_size(size(config) + path.len())?;
                config.volumes.insert(path, Unit {});
            }
        }
        Kind::Workdir(text) => {
            let path = expander.expand_word(text)?;
            check_size(size(config) + path.len())?;
            set_working_dir(config, &path);
        }
        Kind::From { .. } | Kind::Arg(_) | Kind::Run(_) | Kind::Copy(_) | Kind::Maintainer(_) => {}
    }
    Ok(())
}

/// Returns the total size, in bytes, of the config fields that grow with each instruction.
fn size(config: &RunConfig) -> usize {
    let labels = config.labels.iter().flat_map(|(key, value)| [key, value]);
    config.env.iter().chain(labels).chain(config.volumes.keys()).chain([&config.working_dir]).map(String::len).sum()
}

/// Expands names and values. Fails if adding them would make `config` exceed the size limit.
fn expand_pairs(
    pairs: &[(String, String)],
    expander: &Expander<'_>,
    config: &RunConfig,
) -> Result<Vec<(String, String)>, Reason> {
    let pair = |(key, value): &(String, String)| Ok((expander.expand_word(key)?, expander.expand_word(value)?));
    let pairs: Vec<(String, String)> = pairs.iter().map(pair).collect::<Result<_, Reason>>()?;
    check_size(size(config) + pairs.iter().map(|(key, value)| key.len() + value.len()).sum::<usize>())?;
    Ok(pairs)
}

/// Returns the argv of a command. Exec form is used as is; shell form is appended to the config's shell.
fn command(config: &RunConfig, command: &Command) -> Vec<String> {
    match command {
        Command::Exec(argv) => argv.clone(),
        Command::Shell(line) => shell_form(config, line),
    }
}

/// Returns the argv that runs a shell-form command.
pub fn shell_form(config: &RunConfig, line: &str) -> Vec<String> {
    let mut argv = config.shell_prefix();
    argv.push(line.to_owned());
    argv
}

/// Parses `80`, `80/udp` or `8000-8010/tcp` into `port/protocol` keys. As in BuildKit, a host port prefix is ignored; a
/// build check warns about it.
fn parse_ports(text: &str) -> Result<Vec<String>, Reason> {
    let value = text.rsplit(':').next().unwrap_or_default();
    model::port::parse_exposed(value).map_err(|error| error.to_string())
}

fn parse_signal(text: &str) -> Result<String, Reason> {
    model::signal::parse(text).map(|_| text.to_owned()).ok_or_else(|| format!("{text:?} is not a signal"))
}

/// Sets the working directory to `path`. A relative path is resolved against the current working directory.
pub fn set_working_dir(config: &mut RunConfig, path: &str) {
    config.working_dir = match path.starts_with('/') {
        true => model::clean_container_path(path),
        false => model::clean_container_path(&format!("{}/{path}", config.working_dir)),
    };
}
