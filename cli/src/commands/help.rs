//! Groups the commands in `orca --help`. clap can list subcommands under only one heading.

use clap::Command;

/// Each heading with the names of its commands, in the order in which they are shown.
const GROUPS: [(&str, &str); 6] = [
    ("Common Commands", "up down compose run exec ps logs build pull push images why dashboard"),
    ("Cluster Commands", "swarm node stack kube service plan apply secret config user alert"),
    ("Network and Storage Commands", "network route port-forward firewall volume backup"),
    (
        "Container Commands",
        "container attach commit cp create diff export kill pause port rename restart rm start stats stop top unpause \
         update wait",
    ),
    ("Image Commands", "image builder buildx history import load login logout manifest registry rmi save search tag"),
    ("System Commands", "system completion context daemon events info inspect migrate runtime version"),
];

/// Makes the help of `root` list its commands in groups.
pub fn with_groups(root: Command) -> Command {
    let header = *root.get_styles().get_header();
    let literal = *root.get_styles().get_literal();

    let mut template = "{about-with-newline}\n{usage-heading} {usage}\n".to_owned();
    for (heading, names) in GROUPS {
        template.push_str(&format!("\n{header}{heading}:{header:#}\n"));
        for command in names.split(' ').filter_map(|name| root.find_subcommand(name)) {
            let about = command.get_about().map(ToString::to_string).unwrap_or_default();
            template.push_str(&format!("  {literal}{:12}{literal:#}  {about}\n", command.get_name()));
        }
    }

    template.push_str(&format!("\n{header}Options:{header:#}\n"));
    template.push_str("{options}\n\nEach command has its own help: orca COMMAND --help");
    root.help_template(template)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::commands::help_command;

    #[test]
    fn each_command_is_in_exactly_one_group() {
        let root = help_command();
        let mut all: Vec<&str> = root.get_subcommands().filter(|it| !it.is_hide_set()).map(Command::get_name).collect();
        let mut grouped: Vec<&str> = GROUPS.into_iter().flat_map(|(_, names)| names.split(' ')).collect();

        all.sort_unstable();
        grouped.sort_unstable();
        assert_eq!(grouped, all);
    }

    #[test]
    fn common_commands_come_first() {
        let help = help_command().render_help().to_string();
        assert!(help.contains("<COMMAND>\n\nCommon Commands:\n  up            Create and start"), "{help}");
        assert!(help.contains("\nOptions:\n  -H, --host"), "{help}");
    }
}
