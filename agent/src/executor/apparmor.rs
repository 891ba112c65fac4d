//! Checks that AppArmor profiles are loaded, and loads Docker's default profile for containers that do not specify one
//! (apparmor.d(5)).

use std::fs;
use std::io::{Read, Write};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use model::Setting;

use crate::bundle::DEFAULT_PROFILE;
use crate::{Error, Result};

/// The file that reports whether AppArmor is enabled in the kernel.
const ENABLED: &str = "/sys/module/apparmor/parameters/enabled";
/// The file that lists the loaded profiles, one `NAME (MODE)` per line.
const LOADED: &str = "/sys/kernel/security/apparmor/profiles";
/// The possible paths of the profile compiler, which ships with every distribution that has AppArmor.
const PARSERS: [&str; 2] = ["/usr/sbin/apparmor_parser", "/sbin/apparmor_parser"];
/// The timeout for `apparmor_parser`.
const PARSER_TIMEOUT: Duration = Duration::from_secs(60);
/// The feature set that the profile is written for. Without one, a newer parser may leave out the network rules.
const ABI: &str = "/etc/apparmor.d/abi/3.0";
/// The source of the default profile.
const RULES: &str = include_str!("apparmor/docker-default");

/// Returns whether AppArmor is enabled.
pub fn is_active() -> bool {
    fs::read_to_string(ENABLED).is_ok_and(|text| text.trim() == "Y") && Path::new(LOADED).exists()
}

/// Loads the default AppArmor profile, and returns whether one is loaded. It replaces that of an earlier version or of
/// Docker, also in running containers. Blocks the calling thread.
///
/// Always returns `Ok`. As in Docker, a node without `apparmor_parser` runs containers without a profile.
pub fn load() -> Result<bool> {
    let Err(error) = load_default() else { return Ok(true) };

    let has_earlier = is_loaded(DEFAULT_PROFILE).unwrap_or(false);
    let consequence = if has_earlier { "keep the one that is loaded" } else { "run unconfined" };
    tracing::warn!(%error, "failed to load the default AppArmor profile; containers that specify none {consequence}");
    Ok(has_earlier)
}

/// Checks that `profile` is loaded in the kernel. The default profile is loaded on demand. Blocks.
///
/// # Errors
/// Returns [`Error::Spec`] if the profile is unavailable, or [`Error::Io`].
pub fn ensure_loaded(profile: &str) -> Result<()> {
    if is_loaded(profile)? {
        return Ok(());
    }
    if profile == DEFAULT_PROFILE {
        return load_default();
    }

    let reason = "the profile is not loaded into the kernel: load it with apparmor_parser -r".into();
    Err(Error::Spec { key: Setting::ApparmorProfile, value: profile.into(), reason })
}

fn is_loaded(profile: &str) -> Result<bool> {
    let loaded = fs::read_to_string(LOADED).map_err(Error::io("read", LOADED))?;
    Ok(loaded.lines().any(|line| line.rsplit_once(" (").is_some_and(|(name, _)| name == profile)))
}

fn load_default() -> Result<()> {
    let invalid = |reason| Error::Spec { key: Setting::ApparmorProfile, value: DEFAULT_PROFILE.into(), reason };

    let parser = PARSERS.iter().find(|path| Path::new(path).exists());
    let parser = parser
        .ok_or_else(|| invalid("the profile can't be loaded without apparmor_parser: install apparmor".into()))?;
    run_parser(parser).map_err(|reason| invalid(format!("the profile can't be loaded: {parser}: {reason}")))
}

/// Compiles and loads the default profile with `parser`, killing the parser if it hangs.
fn run_parser(parser: &str) -> std::result::Result<(), String> {
    let mut command = Command::new(parser);
    // The cache may have been built for another kernel.
    command.args(["--skip-cache", "--replace"]).current_dir("/");
    command.stdin(Stdio::piped()).stdout(Stdio::null()).stderr(Stdio::piped());
    let mut child = command.spawn().map_err(|error| error.to_string())?;
    if let Some(mut stdin) = child.stdin.take() {
        // AppArmor 2 has no such files.
        let abi = if Path::new(ABI).exists() { format!("abi \"{ABI}\",\n") } else { String::new() };
        // The profile fits in the pipe buffer. A parser that does not read it reports the reason on stderr.
        let _ = stdin.write_all((abi + RULES).as_bytes());
    }

    let deadline = Instant::now() + PARSER_TIMEOUT;
    let status = loop {
        match child.try_wait() {
            Ok(Some(status)) => break status,
            Ok(None) if Instant::now() < deadline => std::thread::sleep(Duration::from_millis(5)),
            ended => {
                let _ = child.kill();
                let _ = child.wait();
                return Err(ended.err().map_or_else(|| "timed out".into(), |error| error.to_string()));
            }
        }
    };
    if status.success() {
        return Ok(());
    }

    let mut message = String::new();
    let _ = child.stderr.take().map(|stderr| stderr.take(4096).read_to_string(&mut message));
    Err(format!("{status}: {}", message.trim().replace('\n', "; ")))
}
