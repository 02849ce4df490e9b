//! Generates the command reference, `docs/reference/commands.md`, from the help, and checks that the page is up to date.

use clap::{Arg, Args as _, Command, CommandFactory as _};

use super::Cli;
use crate::client::admin::HostArgs;
use crate::help::GROUPS;

const INTRODUCTION: &str = "# Command reference

This page is generated from the help of `weft`. `weft help COMMAND` prints the flags and the examples of one command.
";

fn page() -> String {
    let mut cli = Cli::command();
    cli.build();
    let mut page = INTRODUCTION.to_owned();
    for (heading, names) in GROUPS {
        page += &format!("\n## {heading}\n\n| command | purpose |\n| --- | --- |\n");
        let commands = names.iter().map(|name| cli.find_subcommand(name).unwrap());
        page.extend(commands.map(summary));
    }
    page += "\n## All commands\n";
    page += &table(&rows(cli.get_arguments()));
    page += &after_help(&cli);
    page += "\n## Connection options\n\nThese options select the host or lattice that a command talks to.\n";
    page += &table(&connection_rows());
    page
}

/// Returns one row for a command, and one for each of its subcommands.
fn summary(command: &Command) -> String {
    let about = sentences(&command.get_about().unwrap().to_string()).replace('|', "\\|");
    let mut text = format!("| `{}` | {about} |\n", command.get_bin_name().unwrap());
    text.extend(subcommands(command).map(summary));
    text
}

fn subcommands(command: &Command) -> impl Iterator<Item = &Command> {
    let all = command.get_subcommands();
    all.filter(|command| !command.is_hide_set() && command.get_name() != "help")
}

fn after_help(command: &Command) -> String {
    let help = command.get_after_help();
    help.map_or_else(String::new, |help| format!("\n```text\n{help}\n```\n"))
}

fn connection_rows() -> Vec<String> {
    let mut command = HostArgs::augment_args(Command::new("weft"));
    command.build();
    rows(command.get_arguments())
}

fn rows<'a>(args: impl Iterator<Item = &'a Arg>) -> Vec<String> {
    let row = |arg: &Arg| {
        let short = arg.get_short().map(|short| format!("-{short}, "));
        let cells = [format!("`{}{arg}`", short.unwrap_or_default()), description(arg)];
        let cells = cells.map(|cell| cell.replace('|', "\\|").replace('\n', " "));
        format!("| {} |\n", cells.join(" | "))
    };
    args.filter(|arg| !arg.is_hide_set() && arg.get_id() != "help")
        .map(row)
        .collect()
}

fn table(rows: &[String]) -> String {
    if rows.is_empty() {
        return String::new();
    }
    format!("\n| argument | meaning |\n| --- | --- |\n{}", rows.concat())
}

fn description(arg: &Arg) -> String {
    let help = arg.get_long_help().or(arg.get_help());
    let mut text = sentences(&help.unwrap_or_else(|| panic!("{arg} has no help")).to_string());
    if arg.get_action().takes_values() {
        let values = arg.get_possible_values();
        let values = values
            .iter()
            .filter(|value| !value.is_hide_set())
            .map(|value| match value.get_help() {
                Some(help) => format!("`{}` ({help})", value.get_name()),
                None => format!("`{}`", value.get_name()),
            });
        let values = values.collect::<Vec<_>>().join(", ");
        if !values.is_empty() {
            text += &format!(" Values: {values}.");
        }
        if let [default] = arg.get_default_values() {
            text += &format!(" Default: `{}`.", default.display());
        }
    }
    if let Some(variable) = arg.get_env() {
        text += &format!(" Environment: `{}`.", variable.display());
    }
    text
}

/// Restores the full stop that clap removes from a doc comment.
fn sentences(help: &str) -> String {
    format!("{}.", help.trim_end_matches('.'))
}

#[test]
fn every_argument_has_help() {
    fn check(command: &Command) {
        for arg in command.get_arguments().filter(|arg| !arg.is_hide_set()) {
            let help = arg.get_long_help().or(arg.get_help());
            assert!(help.is_some(), "{}: {}", command.get_name(), arg.get_id());
        }
        subcommands(command).for_each(check);
    }
    check(&Cli::command());
}

#[test]
fn the_command_reference_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/reference/commands.md");
    let page = page();
    if std::fs::read_to_string(path).ok().as_ref() != Some(&page) {
        std::fs::write(path, page).unwrap();
        panic!("{path} did not match the help and was regenerated: commit it");
    }
}
