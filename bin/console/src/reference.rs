//! A program's commands and options as Markdown.

use clap::builder::{PossibleValue, StyledStr};
use clap::{Arg, ArgAction, Command};

/// One section for the program, and one below it for each command.
pub(crate) fn markdown(program: Command) -> String {
    let mut program = program.disable_help_subcommand(true);
    program.build();
    let name = program.get_name().to_owned();
    let mut paragraphs = vec![format!("## {name}")];
    describe(&mut program, &name, &mut paragraphs);
    paragraphs.join("\n\n") + "\n"
}

fn describe(command: &mut Command, path: &str, paragraphs: &mut Vec<String>) {
    paragraphs.extend(command.get_long_about().or(command.get_about()).map(prose));
    let usage = command.render_usage().to_string();
    paragraphs.push(format!("```text\n{}\n```", usage.trim_start_matches("Usage: ")));

    // Options of the whole program are listed once.
    let is_program = path == command.get_name();
    let listed = |arg: &&Arg| {
        let built_in = matches!(arg.get_action(), ArgAction::Help | ArgAction::Version);
        !built_in && !arg.is_hide_set() && (is_program || !arg.is_global_set())
    };
    let options = command.get_arguments().filter(listed).map(option);
    paragraphs.extend(table("option", options));

    let commands = command.get_subcommands().filter(|sub| !sub.is_hide_set()).map(|sub| {
        let anchor = format!("{path} {}", sub.get_name()).replace(' ', "-");
        let about = sub.get_about().map(prose).unwrap_or_default();
        (format!("[`{}`](#{anchor})", sub.get_name()), about)
    });
    paragraphs.extend(table("command", commands));
    paragraphs.extend(command.get_after_help().map(prose));

    for sub in command.get_subcommands_mut().filter(|sub| !sub.is_hide_set()) {
        let path = format!("{path} {}", sub.get_name());
        paragraphs.push(format!("### {path}"));
        describe(sub, &path, paragraphs);
    }
}

/// An option as it is written, and what it means.
fn option(arg: &Arg) -> (String, String) {
    let mut facts: Vec<String> = arg.get_help().map(prose).into_iter().collect();
    let mut add = |name: &str, values: Vec<String>| {
        if !values.is_empty() {
            facts.push(format!("{name}: `{}`", values.join("`, `")));
        }
    };
    if arg.get_action().takes_values() {
        let possible = arg.get_possible_values();
        let possible = possible.iter().map(PossibleValue::get_name);
        add("Values", possible.map(str::to_owned).collect());
        let defaults = arg.get_default_values().iter().filter(|value| !value.is_empty());
        add("Default", defaults.map(|value| value.display().to_string()).collect());
    }
    let variable = arg.get_env().map(|name| name.display().to_string());
    add("Environment", variable.into_iter().collect());
    (format!("`{arg}`"), facts.join(". "))
}

fn table(heading: &str, rows: impl Iterator<Item = (String, String)>) -> Option<String> {
    let cell = |text: String| text.replace('|', "\\|").replace('\n', " ");
    let rows: Vec<String> = rows
        .map(|(name, meaning)| format!("| {} | {} |", cell(name), cell(meaning)))
        .collect();
    (!rows.is_empty()).then(|| format!("| {heading} | meaning |\n|---|---|\n{}", rows.join("\n")))
}

fn prose(text: &StyledStr) -> String {
    text.to_string().trim().to_owned()
}
