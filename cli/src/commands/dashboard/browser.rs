//! Opens a link in the user's browser.

use std::collections::BTreeMap;
use std::process::Stdio;

use model::user::UserDatabase;
use tokio::process::Command;

use crate::environment;

/// The variables that a browser inherits under sudo. The others may describe root, or hold its credentials.
const DESKTOP_VARIABLES: [&str; 7] =
    ["BROWSER", "DISPLAY", "LANG", "PATH", "WAYLAND_DISPLAY", "XAUTHORITY", "XDG_CURRENT_DESKTOP"];

/// The program that opens a link in the default browser.
const OPENER: &str = if cfg!(target_os = "macos") { "open" } else { "xdg-open" };

/// The command that opens a link.
pub struct Browser {
    /// The user that the browser runs as. Under sudo, this is the user who ran sudo.
    pub uid: u32,
    command: Command,
}

impl Browser {
    /// Returns `$BROWSER` or the desktop's default browser, or `None` if there is no desktop, as in an SSH session.
    pub fn find() -> Option<Self> {
        Self::for_environment(rustix::process::geteuid().as_raw(), environment::variable)
    }

    fn for_environment(own_uid: u32, variable: impl Fn(&str) -> Option<String>) -> Option<Self> {
        // xdg-open interprets a `$BROWSER` that is a list or has arguments.
        let program = variable("BROWSER").filter(|program| !program.contains([':', ' ']));
        let is_mac_desktop = cfg!(target_os = "macos") && variable("SSH_CONNECTION").is_none();
        if !is_mac_desktop {
            ["BROWSER", "DISPLAY", "WAYLAND_DISPLAY"].into_iter().find_map(&variable)?;
        }
        let mut command = Command::new(program.as_deref().unwrap_or(OPENER));

        // In its own process group, the browser survives the Ctrl+C that stops the dashboard.
        command.stdin(Stdio::null()).stdout(Stdio::null()).stderr(Stdio::null()).process_group(0);
        let id = |name: &str| variable(name)?.parse::<u32>().ok();
        let Some((uid, gid)) = id("SUDO_UID").zip(id("SUDO_GID")).filter(|_| own_uid == 0) else {
            return Some(Self { uid: own_uid, command });
        };
        command.uid(uid).gid(gid).current_dir("/").env_clear().envs(desktop_environment(uid, variable));
        Some(Self { uid, command })
    }

    /// Opens `link`, and prints a warning if that fails. Some browsers return only when their window is closed.
    pub async fn open(mut self, link: String) {
        let reason = match self.command.arg(link).status().await {
            Ok(status) if status.success() => return,
            Ok(status) => status.to_string(),
            Err(error) => error.to_string(),
        };
        let program = self.command.as_std().get_program().display();
        eprintln!("Cannot open a browser with {program} ({reason}). Open the link yourself.");
    }
}

/// Restores the variables that sudo removed and that a browser needs to find the desktop session of `uid`.
fn desktop_environment(uid: u32, variable: impl Fn(&str) -> Option<String>) -> BTreeMap<&'static str, String> {
    let users =
        UserDatabase { passwd: std::fs::read_to_string("/etc/passwd").unwrap_or_default(), group: String::new() };
    let mut environment = BTreeMap::from([
        ("HOME", variable("SUDO_HOME").unwrap_or_else(|| users.home(uid).to_owned())),
        ("XDG_RUNTIME_DIR", format!("/run/user/{uid}")),
        ("DBUS_SESSION_BUS_ADDRESS", format!("unix:path=/run/user/{uid}/bus")),
    ]);
    environment.extend(variable("SUDO_USER").map(|name| ("USER", name)));
    environment.extend(DESKTOP_VARIABLES.into_iter().filter_map(|name| Some((name, variable(name)?))));
    environment
}

#[cfg(test)]
mod tests {
    use super::*;

    fn browser_uid(own_uid: u32, variables: &[(&str, &str)]) -> Option<u32> {
        let variable =
            |name: &str| variables.iter().find(|(key, _)| *key == name).map(|(_, value)| (*value).to_owned());
        Browser::for_environment(own_uid, variable).map(|browser| browser.uid)
    }

    #[test]
    fn browser_needs_a_desktop_and_runs_as_the_user_who_ran_sudo() {
        let sudo = [("DISPLAY", ":0"), ("SUDO_UID", "1000"), ("SUDO_GID", "100")];
        assert_eq!(browser_uid(0, &sudo), Some(1000));
        assert_eq!(browser_uid(33, &sudo), Some(33));
        assert_eq!(browser_uid(0, &sudo[..1]), Some(0));
        assert_eq!(browser_uid(0, &sudo[1..]), None);
    }
}
