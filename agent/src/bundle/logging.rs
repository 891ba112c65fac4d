//! Resolves a container's log driver options into the shim's log configuration. Pure.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use image::manifest::RunConfig;
use model::shim::{LogConfig, LogDriver, RemoteLog, SyslogConfig, SyslogTls};
use model::{LogOptions, SyslogAddress, SyslogOptions, SyslogServer, SyslogTlsOptions, SyslogTransport};
use regex::Regex;

use crate::record::ContainerRecord;
use crate::{Error, Result};

/// Docker's default log tag template.
const DEFAULT_TAG: &str = "{{.ID}}";

/// The inputs for building a container's log configuration.
pub struct LogInput<'a> {
    pub record: &'a ContainerRecord,
    /// The image's runtime configuration.
    pub image: &'a RunConfig,
    /// The node's hostname.
    pub hostname: &'a str,
    /// The path of the journald socket.
    pub journal: &'a Path,
    /// The path of the current log file.
    pub path: PathBuf,
    /// Resolves the address of a syslog server.
    pub resolve: &'a dyn Fn(&SyslogOptions) -> Result<SyslogAddress>,
}

/// Validates the log driver options before the container is created.
///
/// # Errors
/// Returns an error that names the invalid option.
pub fn check(log: &model::LogConfig) -> Result<()> {
    let options = LogOptions::parse(log)?;
    for (name, pattern) in [("labels-regex", &options.labels_regex), ("env-regex", &options.env_regex)] {
        pattern.as_deref().map(|pattern| regex(name, pattern)).transpose()?;
    }
    render(options.tag.as_deref().unwrap_or(DEFAULT_TAG), &|_| Some(String::new()))?;
    Ok(())
}

/// Returns whether the log driver writes local files that can be read back.
pub fn has_log_files(log: &model::LogConfig) -> bool {
    LogOptions::parse(log).is_ok_and(|options| options.file.is_some())
}

/// Builds the log configuration for the shim.
///
/// # Errors
/// Fails on the same options as [`check`], or if the syslog address cannot be resolved.
pub fn log_config(input: LogInput<'_>) -> Result<LogConfig> {
    let log = &input.record.spec.log;
    let options = LogOptions::parse(log)?;
    let mut attrs = attributes(&input, &options)?;
    let tag = render(options.tag.as_deref().unwrap_or(DEFAULT_TAG), &|name| tag_field(&input, name))?;
    let remote = match log.driver {
        model::LogDriver::Journald => {
            Some(RemoteLog::Journald { socket: input.journal.into(), fields: fields(&input, &attrs, &tag) })
        }
        model::LogDriver::Syslog => {
            let address = (input.resolve)(&options.syslog)?;
            let SyslogOptions { server, facility, format, tls } = options.syslog;
            let hostname = input.hostname.into();
            let tls = tls_config(server, tls);
            Some(RemoteLog::Syslog(SyslogConfig { address, facility, format, tag: tag.clone(), hostname, tls }))
        }
        _ => None,
    };
    if options.tag.is_some() {
        attrs.insert("tag".into(), tag);
    }
    let (max_size, max_files, compress) =
        options.file.map_or((0, 0, false), |file| (file.max_size, file.max_files, file.compress));
    let driver = match (options.file, log.driver) {
        (None, _) => LogDriver::None,
        (Some(_), model::LogDriver::JsonFile | model::LogDriver::Default) => LogDriver::JsonFile,
        (Some(_), _) => LogDriver::Local,
    };
    Ok(LogConfig { driver, path: input.path, max_size, max_files, compress, attrs, remote, buffer: options.buffer })
}

fn tls_config(server: SyslogServer, options: SyslogTlsOptions) -> Option<SyslogTls> {
    let SyslogServer::Remote { transport: SyslogTransport::Tls, host, .. } = server else { return None };
    let SyslogTlsOptions { ca, cert, key, skip_verify } = options;
    Some(SyslogTls { server_name: host, ca, client: cert.zip(key), skip_verify })
}

/// Returns the labels and environment variables to attach to each log line.
fn attributes(input: &LogInput<'_>, options: &LogOptions) -> Result<BTreeMap<String, String>> {
    let env: BTreeMap<String, String> = input
        .image
        .env
        .iter()
        .filter_map(|entry| entry.split_once('='))
        .map(|(key, value)| (key.to_owned(), value.to_owned()))
        .chain(input.record.spec.env.clone())
        .collect();
    let mut attrs = BTreeMap::new();
    for (all, names, option, pattern) in [
        (&input.record.labels, &options.labels, "labels-regex", &options.labels_regex),
        (&env, &options.env, "env-regex", &options.env_regex),
    ] {
        let pattern = pattern.as_deref().map(|pattern| regex(option, pattern)).transpose()?;
        let is_wanted =
            |key: &String| names.contains(key) || pattern.as_ref().is_some_and(|pattern| pattern.is_match(key));
        attrs.extend(all.iter().filter(|(key, _)| is_wanted(key)).map(|(key, value)| (key.clone(), value.clone())));
    }
    Ok(attrs)
}

fn regex(option: &str, pattern: &str) -> Result<Regex> {
    Regex::new(pattern).map_err(|_| {
        let reason = "invalid regular expression".into();
        Error::Log(model::LogError::Value { option: option.into(), value: pattern.into(), reason })
    })
}

/// Returns the journald fields, using Docker's field names.
fn fields(input: &LogInput<'_>, attrs: &BTreeMap<String, String>, tag: &str) -> BTreeMap<String, String> {
    let id = input.record.id.to_string();
    let mut fields: BTreeMap<String, String> =
        attrs.iter().map(|(key, value)| (field_name(key), value.clone())).filter(|(key, _)| !key.is_empty()).collect();
    fields.extend([
        ("CONTAINER_ID".into(), input.record.id.short()),
        ("CONTAINER_ID_FULL".into(), id),
        ("CONTAINER_NAME".into(), input.record.name.clone()),
        ("CONTAINER_TAG".into(), tag.into()),
        ("IMAGE_NAME".into(), input.record.spec.image.clone()),
        ("SYSLOG_IDENTIFIER".into(), tag.into()),
    ]);
    fields
}

/// Converts `key` to a valid journald field name: upper-case letters, digits and `_`, not starting with `_`
/// (systemd.journal-fields(7)).
fn field_name(key: &str) -> String {
    let upper = key.to_ascii_uppercase();
    let name: String = upper.chars().map(|c| if c.is_ascii_alphanumeric() { c } else { '_' }).collect();
    name.trim_start_matches(|c: char| c == '_' || c.is_ascii_digit()).chars().take(64).collect()
}

/// Returns the value of a tag template field, such as `.Name`, for this container.
fn tag_field(input: &LogInput<'_>, name: &str) -> Option<String> {
    let record = input.record;
    let image = record.image_id.clone();
    Some(match name {
        ".ID" => record.id.short(),
        ".FullID" => record.id.to_string(),
        ".Name" => record.name.clone(),
        ".ImageName" => record.spec.image.clone(),
        ".ImageID" => image.trim_start_matches("sha256:").chars().take(12).collect(),
        ".ImageFullID" => image,
        ".Command" => record.args.join(" "),
        ".Hostname" => input.hostname.into(),
        ".DaemonName" => "orca".into(),
        _ => return None,
    })
}

/// The fields that a tag template may use.
const TAG_FIELDS: [&str; 9] =
    [".ID", ".FullID", ".Name", ".ImageName", ".ImageID", ".ImageFullID", ".Command", ".Hostname", ".DaemonName"];

/// Renders a log tag template.
fn render(template: &str, value: &dyn Fn(&str) -> Option<String>) -> Result<String> {
    let invalid =
        |reason: String| Error::Log(model::LogError::Value { option: "tag".into(), value: template.into(), reason });
    let mut out = String::new();
    let mut rest = template;
    while let Some((before, after)) = rest.split_once("{{") {
        let (name, after) =
            after.split_once("}}").ok_or_else(|| invalid("the template has an opening {{ but no }}".into()))?;
        let name = name.trim();
        let known = TAG_FIELDS.contains(&name).then(|| value(name)).flatten();
        out.push_str(before);
        out.push_str(&known.ok_or_else(|| invalid(format!("{name:?} is not one of {}", TAG_FIELDS.join(" "))))?);
        rest = after;
    }
    out.push_str(rest);
    Ok(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tag_templates_are_rendered_and_validated() {
        let value = |name: &str| Some(format!("<{name}>"));
        assert_eq!(render("a/{{ .Name }}/{{.ID}}", &value).unwrap(), "a/<.Name>/<.ID>");
        for (bad, words) in [("{{.Name", "no }}"), ("{{.Nothing}}", "\".Nothing\" is not one of .ID")] {
            let error = render(bad, &value).unwrap_err().to_string();
            assert!(error.contains(words), "{error}");
        }
    }

    #[test]
    fn journald_field_names_are_sanitized() {
        for (key, name) in [("com.example.a-b", "COM_EXAMPLE_A_B"), ("_x", "X"), ("1a", "A"), ("é", "")] {
            assert_eq!(field_name(key), name);
        }
    }

    #[test]
    fn invalid_regex_option_is_rejected() {
        let options = BTreeMap::from([("env-regex".to_owned(), "(".to_owned())]);
        let log = model::LogConfig { driver: model::LogDriver::JsonFile, options };
        assert!(check(&log).unwrap_err().to_string().contains("env-regex=("));
    }
}
