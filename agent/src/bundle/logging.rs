//! Resolves a container's log driver options into the shim's log configuration. Pure.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use model::shim::{FluentdConfig, GelfConfig, LogConfig, LogDriver, LogTls, RemoteLog, SyslogConfig};
use model::{
    FluentdOptions, LogAddress, LogError, LogOptions, LogServer, LogTransport, SyslogOptions, SyslogTlsOptions,
};
use oci::manifest::RunConfig;
use regex::Regex;
use serde_json::json;
use template::{FunctionMode, MissingField, Template, Value};

use crate::Result;
use crate::record::ContainerRecord;

/// The maximum size of a rendered tag in bytes. Every log line repeats the tag.
const TAG_MAX: usize = 4096;
/// Docker's default log tag template.
const DEFAULT_TAG: &str = "{{.ID}}";

/// The fields that the shim adds to each Fluentd record.
const FLUENTD_LINE_FIELDS: [&str; 6] =
    ["log", "source", "partial_message", "partial_id", "partial_ordinal", "partial_last"];
/// The journal fields that the shim adds to each entry, or by which journald and journalctl decide where an entry came
/// from. They trust these from root (systemd.journal-fields(7)).
const JOURNAL_RESERVED_FIELDS: [&str; 5] = ["MESSAGE", "MESSAGE_ID", "PRIORITY", "UNIT", "USER_UNIT"];
const JOURNAL_RESERVED_PREFIXES: [&str; 4] = ["CONTAINER_PARTIAL_", "COREDUMP_", "OBJECT_", "SYSLOG_"];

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
    /// Resolves the address of a log server, given the name of the option that sets it.
    pub resolve: &'a dyn Fn(&str, &LogServer, &SyslogTlsOptions) -> Result<LogAddress>,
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
    options.tag.as_deref().map(parse_tag).transpose()?;
    Ok(())
}

/// Returns whether the log driver writes local files that can be read back.
pub fn has_log_files(log: &model::LogConfig) -> bool {
    LogOptions::parse(log).is_ok_and(|options| options.file.is_some())
}

/// Builds the log configuration for the shim.
///
/// # Errors
/// Fails on the same options as [`check`], if the tag cannot be rendered, or if the server cannot be resolved.
pub fn log_config(input: LogInput<'_>) -> Result<LogConfig> {
    let log = &input.record.spec.log;
    let options = LogOptions::parse(log)?;
    let mut attrs = attributes(&input, &options)?;
    let tag = render_tag(options.tag.as_deref().unwrap_or(DEFAULT_TAG), &tag_fields(&input))?;
    let remote = remote(&input, &options, &attrs, tag.clone())?;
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

/// Returns the driver's log server, if it has one, with the fields that Docker sends to it.
fn remote(
    input: &LogInput<'_>,
    options: &LogOptions,
    attrs: &BTreeMap<String, String>,
    tag: String,
) -> Result<Option<RemoteLog>> {
    let record = input.record;
    let hostname = input.hostname.to_owned();
    let no_tls = SyslogTlsOptions::default();
    Ok(Some(match (record.spec.log.driver, &options.gelf.server) {
        (model::LogDriver::Journald, _) => {
            RemoteLog::Journald { socket: input.journal.into(), fields: journal_fields(input, attrs, &tag) }
        }
        (model::LogDriver::Syslog, _) => {
            let SyslogOptions { ref server, facility, format, ref tls } = options.syslog;
            let address = (input.resolve)("syslog-address", server, tls)?;
            RemoteLog::Syslog(SyslogConfig { address, facility, format, tag, hostname, tls: tls_config(server, tls) })
        }
        (model::LogDriver::Fluentd, _) => {
            let FluentdOptions { ref server, delivery } = options.fluentd;
            let address = match (input.resolve)("fluentd-address", server, &no_tls) {
                Err(error) if delivery.is_async => {
                    tracing::warn!(container = %record.name, %error, "starting the container without sending its logs to Fluentd");
                    return Ok(None);
                }
                address => address?,
            };

            let own = [
                ("container_id".into(), record.id.to_string()),
                ("container_name".into(), format!("/{}", record.name)),
            ];
            let fields = fluentd_attributes(attrs).chain(own).collect();
            RemoteLog::Fluentd(FluentdConfig { address, tls: tls_config(server, &no_tls), tag, fields, delivery })
        }
        (model::LogDriver::Gelf, Some(server)) => RemoteLog::Gelf(GelfConfig {
            address: (input.resolve)("gelf-address", server, &no_tls)?,
            hostname,
            fields: gelf_fields(record, attrs, tag),
            delivery: options.gelf.delivery,
        }),
        _ => return Ok(None),
    }))
}

fn tls_config(server: &LogServer, options: &SyslogTlsOptions) -> Option<LogTls> {
    let LogServer::Remote { transport: LogTransport::Tls, host, .. } = server else { return None };
    let SyslogTlsOptions { ca, cert, key, skip_verify } = options.clone();
    Some(LogTls { server_name: host.clone(), ca, client: cert.zip(key), skip_verify })
}

/// Returns the variables that the image and the spec set, without those that the spec unsets.
fn variables(input: &LogInput<'_>) -> BTreeMap<String, String> {
    let spec = &input.record.spec;
    let of_image = input.image.env.iter().filter_map(|entry| entry.split_once('='));
    let kept = of_image.filter(|(key, _)| !spec.unset_env.iter().any(|unset| unset == key));
    kept.map(|(key, value)| (key.to_owned(), value.to_owned())).chain(spec.env.clone()).collect()
}

/// Returns the labels and environment variables to attach to each log line.
fn attributes(input: &LogInput<'_>, options: &LogOptions) -> Result<BTreeMap<String, String>> {
    let env = variables(input);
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
    Ok(Regex::new(pattern).map_err(|_| LogError::value(option, pattern, "invalid regular expression"))?)
}

/// Returns the attributes that can be fields of a Fluentd record. In every driver, Orca's own fields replace attributes
/// of the same name, so that an image's label cannot forge one.
fn fluentd_attributes(attrs: &BTreeMap<String, String>) -> impl Iterator<Item = (String, String)> {
    attrs.clone().into_iter().filter(|(key, _)| !FLUENTD_LINE_FIELDS.contains(&key.as_str()))
}

/// Returns the attributes under their GELF names. GELF reserves `_id`.
fn gelf_attributes(attrs: &BTreeMap<String, String>) -> impl Iterator<Item = (String, String)> {
    let named = attrs.iter().map(|(key, value)| (format!("_{}", key.strip_prefix('_').unwrap_or(key)), value.clone()));
    named.filter(|(name, _)| name != "_id")
}

/// Returns the attributes under their journal names, without those that have a meaning in the journal.
fn journal_attributes(attrs: &BTreeMap<String, String>) -> impl Iterator<Item = (String, String)> {
    let is_reserved = |name: &str| {
        JOURNAL_RESERVED_FIELDS.contains(&name) || JOURNAL_RESERVED_PREFIXES.iter().any(|it| name.starts_with(it))
    };

    let named = attrs.iter().map(|(key, value)| (field_name(key), value.clone()));
    named.filter(move |(name, _)| !name.is_empty() && !is_reserved(name))
}

/// Returns the additional fields of a GELF message, using Docker's field names.
fn gelf_fields(record: &ContainerRecord, attrs: &BTreeMap<String, String>, tag: String) -> BTreeMap<String, String> {
    let own = [
        ("container_id", record.id.to_string()),
        ("container_name", record.name.clone()),
        ("image_id", record.image_id.clone()),
        ("image_name", record.spec.image.clone()),
        ("command", record.args.join(" ")),
        ("tag", tag),
        ("created", record.created_at.to_rfc3339_trimmed()),
    ];
    gelf_attributes(attrs).chain(own.map(|(key, value)| (format!("_{key}"), value))).collect()
}

/// Returns the journald fields, using Docker's field names.
fn journal_fields(input: &LogInput<'_>, attrs: &BTreeMap<String, String>, tag: &str) -> BTreeMap<String, String> {
    let id = input.record.id.to_string();
    let mut fields = BTreeMap::from_iter(journal_attributes(attrs));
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

/// Returns the data of a tag template: the fields and methods of Docker's `logger.Info`.
fn tag_fields(input: &LogInput<'_>) -> Value {
    let record = input.record;
    let (entrypoint, args) = record.args.split_first().unzip();
    let env: Vec<String> = variables(input).iter().map(|(key, value)| format!("{key}={value}")).collect();
    let mut fields = Value::from(&json!({
        "ID": record.id.short(),
        "FullID": record.id.to_string(),
        "Name": record.name,
        "ImageName": record.spec.image,
        // Docker cuts the ID without removing `sha256:` first.
        "ImageID": record.image_id.chars().take(12).collect::<String>(),
        "ImageFullID": record.image_id,
        "Command": record.args.join(" "),
        "Hostname": input.hostname,
        "DaemonName": "orca",
        "Config": record.spec.log.options,
        "ContainerID": record.id.to_string(),
        "ContainerName": format!("/{}", record.name),
        "ContainerEntrypoint": entrypoint,
        "ContainerArgs": args,
        "ContainerImageID": record.image_id,
        "ContainerImageName": record.spec.image,
        "ContainerCreated": record.created_at.to_rfc3339_trimmed(),
        "ContainerEnv": env,
    }));

    if let Value::Struct(info) = &mut fields {
        // Converted from JSON, labels whose names are all capitalized would become a struct.
        let labels = record.labels.iter().map(|(key, value)| (key.clone(), Value::Text(value.clone())));
        info.fields.push(("ContainerLabels".into(), Value::Map(labels.collect())));
    }
    fields
}

fn parse_tag(text: &str) -> Result<Template> {
    Ok(Template::parse(text).map_err(|error| LogError::value("tag", text, error.to_string()))?)
}

fn render_tag(text: &str, fields: &Value) -> Result<String> {
    let tag = parse_tag(text)?.execute(fields, MissingField::Field("*logger.Info"), FunctionMode::Standard);
    let reason = match tag {
        Ok(tag) if tag.len() <= TAG_MAX => return Ok(tag),
        Ok(tag) => format!("the tag has {} bytes, but at most {TAG_MAX} are allowed", tag.len()),
        Err(error) => error.to_string().chars().take(TAG_MAX).collect(),
    };

    Err(LogError::value("tag", text, reason).into())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tag_templates_are_rendered_and_validated() {
        let fields = Value::from(&json!({"Name": "web", "ID": "abc"}));
        assert_eq!(render_tag("a/{{ upper .Name }}/{{.ID}}", &fields).unwrap(), "a/WEB/abc");
        assert!(render_tag(r#"{{printf "%.99999f" 1.5}}"#, &fields).is_err());
        for (bad, words) in [("{{.Name", "unclosed action"), ("{{.Nothing}}", "can't evaluate field Nothing")] {
            let error = render_tag(bad, &fields).unwrap_err().to_string();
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
    fn labels_cannot_forge_a_drivers_own_fields() {
        let forging = "log source partial_last container_id container_name _container_id id message priority \
                       syslog.pid object_systemd_unit container_partial_message";
        let mut record = crate::db::tests::record();
        record.labels = forging.split(' ').chain(["team"]).map(|key| (key.into(), "label".into())).collect();

        let mut labelled_fields = |driver, address: Option<&str>| {
            let options = [("labels-regex", ".")].into_iter().chain(address.map(|value| ("gelf-address", value)));
            let options = options.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
            record.spec.log = model::LogConfig { driver, options };

            let config = log_config(LogInput {
                record: &record,
                image: &RunConfig::default(),
                hostname: "node",
                journal: Path::new("/journal"),
                path: PathBuf::new(),
                resolve: &|_, _, _| Ok(LogAddress::Unix("/server".into())),
            });
            let fields = match config.unwrap().remote.unwrap() {
                RemoteLog::Journald { fields, .. } => fields,
                RemoteLog::Fluentd(config) => config.fields,
                RemoteLog::Gelf(config) => config.fields,
                RemoteLog::Syslog(_) => unreachable!(),
            };
            Vec::from_iter(fields.into_iter().filter(|(_, value)| value == "label").map(|(name, _)| name))
        };

        let journal = labelled_fields(model::LogDriver::Journald, None);
        assert_eq!(journal, ["ID", "LOG", "PARTIAL_LAST", "SOURCE", "TEAM"]);

        let fluentd = labelled_fields(model::LogDriver::Fluentd, None);
        let gelf = labelled_fields(model::LogDriver::Gelf, Some("udp://127.0.0.1:1"));
        assert!(fluentd.contains(&"team".into()));
        assert!(gelf.contains(&"_team".into()));
        for name in ["log", "source", "partial_last", "container_id", "container_name"] {
            assert!(!fluentd.contains(&name.into()), "{name}");
        }
        for name in ["_id", "_container_id", "_container_name"] {
            assert!(!gelf.contains(&name.into()), "{name}");
        }
    }

    #[test]
    fn invalid_regex_option_is_rejected() {
        let options = BTreeMap::from([("env-regex".to_owned(), "(".to_owned())]);
        let log = model::LogConfig { driver: model::LogDriver::JsonFile, options };
        assert!(check(&log).unwrap_err().to_string().contains("env-regex=("));
    }
}
