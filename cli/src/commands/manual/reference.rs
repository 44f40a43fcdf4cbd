//! Generates docs/reference/options.md from the clap definitions, and keeps it current.

#[path = "../../../../server/daemon/src/admin/reference/page.rs"]
mod page;

use clap::{Arg, Command};

use self::page::table;
use crate::remote::servers;

const TEMPLATE: &str = "cli/src/commands/manual/options.md.in";

#[test]
fn the_reference_page_on_options_is_current() {
    let mut memring = crate::command().disable_help_subcommand(true);
    memring.build();
    let serve = memring.find_subcommand("serve").expect("a command");
    page::check(TEMPLATE, |words| match words {
        ["commands"] => table(["command", "use"], memring.get_subcommands().map(command_row)),
        ["serve"] => node_options(serve),
        ["connection"] => {
            let ping = memring.find_subcommand("ping").expect("a command");
            let options = ping.get_arguments().filter(|option| is_connection_option(option));
            table(["option", "variable", "default", "meaning"], options.map(|it| row(it, &variable_of(it))))
        }
        ["others"] => {
            let others = memring.get_subcommands().filter(|it| !["serve", "memcached"].contains(&it.get_name()));
            others.map(|command| section(command, "memring", serve)).collect()
        }
        _ => panic!("unknown placeholder {words:?}"),
    });
    for hidden in serve.get_arguments().filter(|option| option.is_hide_set()).map(Arg::get_id) {
        assert!(page::read(TEMPLATE).contains(&format!("`{hidden}`")), "{TEMPLATE} lacks {hidden}");
    }
}

fn command_row(command: &Command) -> [String; 2] {
    [format!("[`memring {0}`](#memring-{0})", command.get_name()), about(command)]
}

/// Returns a table for each heading of the help of `serve`, and the text after them.
fn node_options(serve: &Command) -> String {
    let mut headings: Vec<_> = visible(serve).map(Arg::get_help_heading).collect();
    headings.dedup();
    let mut text = String::new();
    for heading in headings {
        let options = visible(serve).filter(|option| option.get_help_heading() == heading);
        let rows = options.map(|option| match option.get_id().as_str() {
            "check" | "options-only" | "json" => row(option, ""),
            name => row(option, &format!("MEMRING_{}", name.to_uppercase().replace('-', "_"))),
        });
        let options = table(["option", "variable", "default", "meaning"], rows);
        text += &format!("### {}\n\n{options}\n", heading.unwrap_or("Configuration"));
    }
    text + &after_help(serve)
}

/// Returns the section on a command, and those on its subcommands. It omits the options that other sections have.
fn section(command: &Command, parent: &str, serve: &Command) -> String {
    let name = format!("{parent} {}", command.get_name());
    let usage = command.clone().render_usage().to_string().replace("Usage: ", "").replace("\n       ", "\n");
    let mut text = format!("## {name}\n\n{}.\n\n```text\n{usage}\n```\n\n", about(command));
    let is_own = |option: &&Arg| !is_connection_option(option) && !visible(serve).any(|it| is_same(it, option));
    let own: Vec<&Arg> = visible(command).filter(is_own).collect();
    let rows = own.iter().map(|option| row(option, &variable_of(option)));
    if own.iter().any(|option| option.get_env().is_some()) {
        text += &(table(["option", "variable", "default", "meaning"], rows) + "\n");
    } else if !own.is_empty() {
        let rows = rows.map(|[option, _, default, meaning]| [option, default, meaning]);
        text += &(table(["option", "default", "meaning"], rows) + "\n");
    }
    if visible(command).any(is_connection_option) {
        text += "It takes the [connection options](#connection-options).\n\n";
    }
    text += &after_help(command);
    text + &command.get_subcommands().map(|inner| section(inner, &name, serve)).collect::<String>()
}

fn visible(command: &Command) -> impl Iterator<Item = &Arg> {
    command.get_arguments().filter(|option| !option.is_hide_set() && option.get_id() != "help")
}

fn is_connection_option(option: &Arg) -> bool {
    servers::arguments().any(|shared| is_same(&shared, option))
}

fn is_same(left: &Arg, right: &Arg) -> bool {
    left.get_id() == right.get_id() && left.get_help() == right.get_help()
}

fn about(command: &Command) -> String {
    markdown(&command.get_about().map(ToString::to_string).unwrap_or_default())
}

fn variable_of(option: &Arg) -> String {
    option.get_env().unwrap_or_default().to_string_lossy().into_owned()
}

/// Returns the cells of an option: its syntax, variable, default and meaning.
fn row(option: &Arg, variable: &str) -> [String; 4] {
    let takes_value = option.get_action().takes_values();
    let value = option.get_value_names().filter(|_| takes_value).map(|names| names[0].to_string());
    let words: Vec<String> = option.get_long().map(|long| format!("--{long}")).into_iter().chain(value).collect();
    let short = option.get_short().map(|short| format!("`-{short}`, ")).unwrap_or_default();
    let help = option.get_help().map(ToString::to_string).unwrap_or_default();
    // A default that clap does not apply itself is in brackets at the end of the help.
    let (help, stated) = help.strip_suffix(']').and_then(|help| help.rsplit_once(" [")).unwrap_or((&help, ""));
    let applied = option.get_default_values().first().filter(|_| takes_value).and_then(|value| value.to_str());
    let default = match applied.unwrap_or(stated) {
        words if words.is_empty() || words.contains(' ') => markdown(words),
        value => format!("`{value}`"),
    };
    let choices: Vec<String> = option.get_possible_values().iter().map(|it| format!("`{}`", it.get_name())).collect();
    let choices = if takes_value && !choices.is_empty() { format!(" ({})", choices.join(", ")) } else { String::new() };
    let variable = if variable.is_empty() { String::new() } else { format!("`{variable}`") };
    [format!("{short}`{}`", words.join(" ")), variable, default, markdown(help) + &choices]
}

/// Converts the text after the options to Markdown. Examples and indented paragraphs become code blocks.
fn after_help(command: &Command) -> String {
    let text = command.get_after_help().map(ToString::to_string).unwrap_or_default();
    let convert = |paragraph: &str| match paragraph.trim_start_matches("Examples:\n") {
        code if code.starts_with("  ") => {
            let lines: Vec<&str> = code.lines().map(|line| line.strip_prefix("  ").unwrap_or(line)).collect();
            format!("```text\n{}\n```\n\n", lines.join("\n"))
        }
        prose => format!("{}\n\n", markdown(prose)),
    };
    text.split("\n\n").filter(|paragraph| !paragraph.is_empty()).map(convert).collect()
}

/// Formats long flags as code, and escapes what Markdown would take for markup.
fn markdown(text: &str) -> String {
    let convert = |word: &str| match word.trim_start_matches('(').trim_end_matches(|it: char| !it.is_alphanumeric()) {
        flag if flag.starts_with("--") => word.replacen(flag, &format!("`{flag}`"), 1),
        _ => word.replace('*', "\\*").replace('<', "\\<"),
    };
    text.split_inclusive([' ', '\n']).map(convert).collect()
}
