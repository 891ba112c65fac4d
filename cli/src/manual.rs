//! Generates shell completion scripts and man pages.

use std::path::Path;

use clap::Args;
use clap_complete::Shell;

use crate::commands;
use crate::error::{Error, Result};
use crate::output::format;

/// Arguments of `orca completion`.
#[derive(Debug, Args)]
pub struct CompletionArgs {
    /// Name of the command to complete, such as docker after `alias docker=orca`
    #[arg(long, value_name = "COMMAND", default_value = "orca", value_parser = parse_command_name)]
    name: String,
    /// Shell to generate the script for: bash, elvish, fish, powershell or zsh
    shell: Shell,
}

/// Validates that a command name is safe to embed in a shell script.
fn parse_command_name(text: &str) -> Result<String, String> {
    let is_valid = text.starts_with(|c: char| c.is_ascii_alphanumeric())
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-".contains(&b));
    if is_valid { Ok(text.to_owned()) } else { Err("expected a command name, such as docker".into()) }
}

/// Writes the completion script for a shell to standard output.
pub fn completion(args: &CompletionArgs) -> Result<()> {
    format::write(&script(args.shell, &args.name))
}

fn script(shell: Shell, name: &str) -> String {
    let dynamic = match shell {
        Shell::Bash => include_str!("surface/shells/bash"),
        Shell::Fish => include_str!("surface/shells/fish"),
        Shell::Zsh => include_str!("surface/shells/zsh"),
        // The other shells get a static script, which completes commands and flags but not object names.
        _ => "",
    };
    if !dynamic.is_empty() {
        return dynamic.replace("@NAME@", name);
    }
    let mut script = Vec::new();
    clap_complete::generate(shell, &mut commands::help_command(), name, &mut script);
    String::from_utf8_lossy(&script).into_owned()
}

/// Writes a man page for every command into `directory`.
pub fn write_man_pages(directory: &Path) -> Result<()> {
    let error = |source| Error::File { action: "write manual pages into", path: directory.into(), source };
    std::fs::create_dir_all(directory).map_err(error)?;
    clap_mangen::generate_to(commands::help_command(), directory).map_err(error)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn generates_completion_scripts_and_man_pages() {
        for shell in [Shell::Bash, Shell::Zsh, Shell::Fish] {
            assert!(script(shell, "orca").contains("orca __complete"), "{shell}");
        }
        assert!(script(Shell::PowerShell, "orca").contains("volume"));
        let dir = tempfile::tempdir().unwrap();
        write_man_pages(dir.path()).unwrap();
        let page = std::fs::read_to_string(dir.path().join("orca-volume-ls.1")).unwrap();
        assert!(page.contains("List volumes"), "{page}");
    }

    #[test]
    fn completion_supports_custom_command_name() {
        let docker = script(Shell::Bash, "docker");
        assert!(docker.contains("complete -F _docker docker") && docker.contains("orca __complete"), "{docker}");
        assert!(
            parse_command_name("docker").is_ok()
                && parse_command_name("a; b").is_err()
                && parse_command_name("").is_err()
        );
    }
}
