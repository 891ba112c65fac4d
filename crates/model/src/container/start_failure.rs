//! The exit codes of a container that failed to start.
//!
//! Docker derives both codes from the text of the error, whichever step failed. A missing file therefore gives 127 even
//! if it is not the command. Scripts depend on these codes, so the same rules apply here.

/// An OCI annotation for the built-in runtime. Its value is the container's command, which an init process may wrap.
/// If that cannot be executed, the start fails. With runc, such a container starts and exits.
pub const REQUIRED_COMMAND_ANNOTATION: &str = "io.orca.runtime.required-command";

const NOT_FOUND: [&str; 2] = ["executable file not found", "no such file or directory"];
const NOT_EXECUTABLE: [&str; 2] = ["permission denied", "is a directory"];

/// Returns the exit code of `run` for a start that failed with `message`: 125, 126 or 127.
///
/// Source: `toStatusError` in docker/cli.
#[must_use]
pub fn client_exit_code(message: &str) -> i32 {
    classify(&message.to_ascii_lowercase()).unwrap_or(125)
}

/// Returns the exit code that the container records for a start that failed with `message`: 126, 127 or 128.
///
/// Source: `setExitCodeFromError` in moby.
#[must_use]
pub fn container_exit_code(message: &str) -> i32 {
    let message = message.to_ascii_lowercase();
    classify(&message).unwrap_or(if message.contains("not a directory") { 127 } else { 128 })
}

fn classify(message: &str) -> Option<i32> {
    let mentions = |patterns: &[&str]| patterns.iter().any(|pattern| message.contains(pattern));
    [(NOT_FOUND, 127), (NOT_EXECUTABLE, 126)]
        .into_iter()
        .find_map(|(patterns, code)| mentions(&patterns).then_some(code))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn exit_codes_follow_the_system_error() {
        for (message, client, container) in [
            ("exec: \"x\": executable file not found in $PATH", 127, 127),
            ("cannot set sysctl net.x: No such file or directory", 127, 127),
            ("exec: \"/etc\": is a directory", 126, 126),
            ("cannot mount /etc/passwd: Not a directory", 125, 127),
            ("port is already allocated", 125, 128),
        ] {
            assert_eq!((client_exit_code(message), container_exit_code(message)), (client, container), "{message}");
        }
    }
}
