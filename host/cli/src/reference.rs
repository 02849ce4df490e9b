//! Generates the command reference, `docs/commands.md`, from the help, and checks that the page is up to date.

use clap::{Arg, Command};

use crate::help::GROUPS;

const INTRODUCTION: &str = "# Command reference

This page is generated from the help of `weft`. `weft help COMMAND` prints the same text for one command.
";

fn page() -> String {
    let mut cli = crate::command_line();
    cli.build();
    let commands = |names: &[&str]| -> Vec<_> {
        names
            .iter()
            .map(|name| cli.find_subcommand(name).unwrap())
            .collect()
    };
    let mut page = format!("{INTRODUCTION}\n| group | commands |\n| --- | --- |\n");
    for (heading, names) in GROUPS {
        let links: Vec<_> = names
            .iter()
            .map(|name| format!("[{name}](#weft-{name})"))
            .collect();
        page += &format!("| {heading} | {} |\n", links.join(", "));
    }
    page += "\n## All commands\n";
    page += &arguments(cli.get_arguments());
    page += &after_help(&cli);
    for (heading, names) in GROUPS {
        page += &format!("\n## {heading}\n");
        page.extend(commands(names).into_iter().map(section));
    }
    page
}

/// Describes a command and its subcommands.
fn section(command: &Command) -> String {
    let about = command.get_long_about().or(command.get_about()).unwrap();
    let usage = command.clone().render_usage().to_string();
    let mut text = format!(
        "\n### {}\n\n{}\n\n```text\n{usage}\n```\n",
        command.get_bin_name().unwrap(),
        sentences(&about.to_string()),
    );
    text += &arguments(command.get_arguments().filter(|arg| arg.get_id() != "output"));
    text += &after_help(command);
    let visible = |command: &&Command| !command.is_hide_set() && command.get_name() != "help";
    text.extend(command.get_subcommands().filter(visible).map(section));
    text
}

fn after_help(command: &Command) -> String {
    let help = command.get_after_help();
    help.map_or_else(String::new, |help| format!("\n```text\n{help}\n```\n"))
}

fn arguments<'a>(args: impl Iterator<Item = &'a Arg>) -> String {
    let rows: String = args
        .filter(|arg| !arg.is_hide_set() && arg.get_id() != "help")
        .map(|arg| {
            let short = arg
                .get_short()
                .map(|short| format!("-{short}, "))
                .unwrap_or_default();
            let cells = [format!("`{short}{arg}`"), description(arg)];
            format!(
                "| {} |\n",
                cells
                    .map(|cell| cell.replace('|', "\\|").replace('\n', " "))
                    .join(" | ")
            )
        })
        .collect();
    if rows.is_empty() {
        rows
    } else {
        format!("\n| argument | meaning |\n| --- | --- |\n{rows}")
    }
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
fn the_command_reference_is_up_to_date() {
    let path = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/commands.md");
    let page = page();
    if std::fs::read_to_string(path).ok().as_ref() != Some(&page) {
        std::fs::write(path, page).unwrap();
        panic!("{path} did not match the help and was regenerated: commit it");
    }
}
