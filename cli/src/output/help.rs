//! The help of `memring` itself, which lists the commands in groups. clap knows only one list.

use clap::Command;

/// The heading and the commands of each group.
const GROUPS: [(&str, &[&str]); 7] = [
    ("Commands that run nodes", &["serve", "memcached", "cluster"]),
    ("Commands that inspect a cluster", &["status", "doctor", "top", "stats", "ping", "ring", "explain"]),
    ("Commands that change a cluster", &["drain", "remove", "flush", "prestop"]),
    ("Commands for items", &["get", "set", "delete", "touch", "incr", "decr", "keys"]),
    ("Commands that copy items", &["export", "import", "mirror"]),
    ("Commands for setup and tests", &["certs", "bench", "completions", "manual"]),
    ("Commands about this program", &["version", "help"]),
];

/// clap adds the command `help` only when it parses.
const ABOUT_HELP: &str = "Print this message or the help of a command";

/// Replaces the list of commands in the help.
pub(crate) fn grouped(memring: Command) -> Command {
    let width = memring.get_subcommands().map(|command| command.get_name().len()).max().unwrap_or(0);
    let line = |name: &&str| {
        let about = memring.find_subcommand(name).and_then(Command::get_about);
        format!("  {name:width$}  {}\n", about.map_or_else(|| ABOUT_HELP.to_owned(), ToString::to_string))
    };

    let group =
        |(heading, names): (&str, &[&str])| format!("{heading}:\n{}\n", names.iter().map(line).collect::<String>());
    let groups = GROUPS.map(group).concat();
    memring.help_template(format!("{{about}}\n\nUsage: {{usage}}\n\n{groups}Options:\n{{options}}{{after-help}}"))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_command_is_in_one_group() {
        let mut memring = crate::command();
        memring.build();

        let mut commands: Vec<&str> = memring.get_subcommands().map(Command::get_name).collect();
        let mut listed = GROUPS.map(|(_, names)| names).concat();
        commands.sort_unstable();
        listed.sort_unstable();

        assert_eq!(listed, commands);
    }
}
