use super::*;

fn config(driver: LogDriver, options: &[(&str, &str)]) -> LogConfig {
    let options = options.iter().map(|(option, value)| ((*option).to_owned(), (*value).to_owned()));
    LogConfig { driver, options: options.collect() }
}

fn parse(driver: LogDriver, options: &[(&str, &str)]) -> Result<LogOptions, String> {
    LogOptions::parse(&config(driver, options)).map_err(|error| error.to_string())
}

#[test]
fn sizes_parse_with_binary_units() {
    for (text, bytes) in
        [("10m", Some(10 << 20)), ("1KB", Some(1024)), ("7", Some(7)), ("-1", Some(0)), ("x", None), ("1x", None)]
    {
        assert_eq!(parse_size(text), bytes, "{text}");
    }
}

#[test]
fn max_size_accepts_a_fraction() {
    let options = parse(LogDriver::JsonFile, &[("max-size", "1.5g")]).unwrap();
    assert_eq!(options.file.map(|file| file.max_size), Some(3 << 29));
}

#[test]
fn json_file_rotates_unless_max_size_is_unlimited() {
    for (options, max_size, max_files) in [
        (&[][..], 20 << 20, 5),
        (&[("max-file", "3")], 20 << 20, 3),
        (&[("max-size", "1m")], 1 << 20, 1),
        (&[("max-size", "-1")], 0, 1),
    ] {
        let expected = FileOptions { max_size, max_files, compress: false };
        assert_eq!(parse(LogDriver::JsonFile, options).unwrap().file, Some(expected), "{options:?}");
    }
}

#[test]
fn log_driver_defaults_match_docker() {
    let file = |driver| parse(driver, &[]).unwrap().file.map(|file| (file.max_size, file.max_files, file.compress));
    assert_eq!(file(LogDriver::Local), Some((20 << 20, 5, true)));
    assert_eq!(file(LogDriver::Journald), Some((20 << 20, 5, true)));
    assert_eq!(file(LogDriver::None), None);
    assert_eq!(parse(LogDriver::Syslog, &[("cache-disabled", "true")]).unwrap().file, None);
    assert_eq!(parse(LogDriver::JsonFile, &[("mode", "non-blocking")]).unwrap().buffer, Some(1 << 20));
}

#[test]
fn invalid_log_option_error_names_the_option() {
    use LogDriver::{Fluentd, Gelf, Journald, JsonFile, Syslog};
    for (driver, options, expected) in [
        (JsonFile, &[("max-size", "big")][..], "max-size=big: expected a size"),
        (JsonFile, &[("max-size", "0")], "must be a positive number"),
        (JsonFile, &[("compress", "true")], "requires max-size, and a max-file"),
        (JsonFile, &[("compress", "perhaps")], "expected true or false"),
        (JsonFile, &[("max-buffer-size", "1m")], "requires mode=non-blocking"),
        (
            JsonFile,
            &[("syslog-address", "udp://127.0.0.1")],
            "unknown logging option \"syslog-address\" for driver json-file",
        ),
        (Fluentd, &[("gelf-address", "udp://h:1")], "unknown logging option \"gelf-address\" for driver fluentd"),
        (Fluentd, &[("fluentd-retry-wait", "5")], "fluentd-retry-wait=5: expected a duration"),
        (Gelf, &[], "gelf-address=: this option is required"),
        (
            Gelf,
            &[("gelf-address", "tcp://h:1"), ("gelf-compression-type", "none")],
            "requires a gelf-address with udp://",
        ),
        (Journald, &[("mode", "maybe")], "expected blocking or non-blocking"),
        (Syslog, &[("syslog-address", "tls://127.0.0.1")], "expected udp, tcp, tcp+tls, unix"),
        (Syslog, &[("syslog-address", "udp://logs..example.com:514")], "expected a hostname or IP address"),
        (Syslog, &[("syslog-address", "udp://logs.example.com:x")], "invalid port"),
        (Syslog, &[("syslog-facility", "local8")], "expected a facility"),
        (Syslog, &[("syslog-format", "rfc1")], "expected rfc3164"),
        (Syslog, &[("syslog-tls-ca", "/x")], "unknown logging option \"syslog-tls-ca\" for driver syslog"),
        (Syslog, &[("syslog-tls-ca-cert", "/x")], "requires a syslog-address with tcp+tls://"),
        (Syslog, &[("syslog-address", "tcp+tls://h"), ("syslog-tls-cert", "/x")], "requires syslog-tls-key"),
        (Syslog, &[("syslog-address", "tcp+tls://h"), ("syslog-tls-ca-cert", "x")], "expected an absolute path"),
    ] {
        let error = parse(driver, options).unwrap_err();
        assert!(error.contains(expected), "{options:?}: {error}");
    }
    assert!(LogDriver::parse("splunk").unwrap_err().to_string().contains("\"splunk\" is not supported"));
}

#[test]
fn syslog_addresses_are_parsed() {
    let server = |text: &str| parse(LogDriver::Syslog, &[("syslog-address", text)]).unwrap().syslog.server;
    let remote = |transport, host: &str, port| LogServer::Remote { transport, host: host.into(), port };
    assert_eq!(server("udp://192.0.2.1"), remote(LogTransport::Udp, "192.0.2.1", 514));
    assert_eq!(server("tcp://[::1]:99"), remote(LogTransport::Tcp, "::1", 99));
    assert_eq!(server("udp://[::1]"), remote(LogTransport::Udp, "::1", 514));
    assert_eq!(server("tcp://localhost:601"), remote(LogTransport::Tcp, "localhost", 601));
    assert_eq!(server("tcp+tls://logs.example.com:6514"), remote(LogTransport::Tls, "logs.example.com", 6514));
    assert_eq!(server("unix:///dev/log"), LogServer::Unix("/dev/log".into()));
}

#[test]
fn node_defaults_fill_unset_options() {
    let node = config(LogDriver::JsonFile, &[("max-size", "10m"), ("max-file", "3")]);
    assert_eq!(LogConfig::default().with_defaults(&node), node);
    let own = config(LogDriver::JsonFile, &[("max-size", "1m")]).with_defaults(&node);
    assert_eq!(own, config(LogDriver::JsonFile, &[("max-size", "1m"), ("max-file", "3")]));
    assert_eq!(config(LogDriver::Local, &[]).with_defaults(&node), config(LogDriver::Local, &[]));
    assert_eq!(LogConfig::default().with_defaults(&LogConfig::default()).driver, LogDriver::JsonFile);
}
