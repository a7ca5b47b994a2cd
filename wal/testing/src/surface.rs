use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::process::Command;

use crate::output;

/// What a test assumes.
const EXPECTED: &str = "the snapshot is a file of the repository, with a subject and its facts on each line";
/// Between a subject and its facts.
const AFTER_SUBJECT: &str = " :: ";
/// Between two facts.
const BETWEEN_FACTS: &str = " | ";

/// What users can rely on, as facts about subjects: the options of a command, the fields of an answer.
///
/// A snapshot holds the facts of the releases. Each must stay true, and any may be added. Facts have no prose in them,
/// so help texts and messages can be reworded.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Surface(BTreeMap<String, BTreeSet<String>>);

impl Surface {
    /// Notes a fact.
    pub fn add(&mut self, subject: &str, fact: impl Into<String>) {
        self.0.entry(subject.to_owned()).or_default().insert(fact.into());
    }

    /// Notes the commands of a program with their arguments, as `-h` lists them.
    pub fn add_commands(&mut self, program: &Path) {
        let name = program.file_name().expect("a program is a file").to_string_lossy();
        let mut open = vec![Vec::new()];
        while let Some(words) = open.pop() {
            let help = output(Command::new(program).env_clear().args(&words).arg("-h"));
            let subject = [&[name.to_string()], &words[..]].concat().join(" ");
            for command in self.add_help(&subject, &help) {
                open.push([&words[..], &[command]].concat());
            }
        }
    }

    /// Asserts that every fact of the snapshot still holds. With `SYNAPSE_SURFACE=record` it then adds the new ones.
    #[track_caller]
    pub fn assert_keeps(&self, snapshot: &Path) {
        let promised = Surface::parse(&std::fs::read_to_string(snapshot).expect(EXPECTED));
        let lost = promised.without(self).text();
        assert!(
            lost.is_empty(),
            "users rely on these, and they have gone or changed:\n{lost}\
             hint: bring them back; or delete them from {}, and say in the upgrade steps what users must do\n\
             these are new:\n{}",
            snapshot.display(),
            self.without(&promised).text()
        );
        if std::env::var_os("SYNAPSE_SURFACE").is_some_and(|wish| wish == "record") {
            std::fs::write(snapshot, self.text()).expect(EXPECTED);
        } else {
            assert!(!promised.0.is_empty(), "{} is empty", snapshot.display());
        }
    }

    /// Notes the facts of one help page, and returns its subcommands.
    fn add_help(&mut self, subject: &str, help: &str) -> Vec<String> {
        let (_, page) = help.split_once("Usage: ").expect("a help page shows the usage");
        let usage = page.lines().next().unwrap_or_default();
        // What a value is called is help text.
        let needed = usage.split(' ').filter_map(|word| match word {
            _ if word.starts_with("--") => Some(word),
            _ if word.starts_with('<') => Some("<>"),
            _ => None,
        });
        self.add(subject, format!("needs ({})", needed.collect::<Vec<_>>().join(" ")));
        let (mut commands, mut heading, mut argument, mut positions) = (Vec::new(), "", String::new(), 0);
        // The help of one argument. A line may end in the middle of a note.
        let mut text = String::new();
        for line in page.lines().skip(1).filter(|line| !line.is_empty()) {
            let entry = line.trim_start();
            let (indent, head) = (line.len() - entry.len(), entry.split("  ").next().unwrap_or_default());
            let before = argument.clone();
            match (heading, indent) {
                (_, 0) => (heading, argument) = (line, String::new()),
                ("Commands:", 2) => commands.extend((head != "help").then(|| head.to_owned())),
                ("Arguments:", 2) => {
                    positions += 1;
                    argument = format!("argument {positions}");
                    self.add(subject, argument.clone());
                }
                (_, 2 | 6) if head.starts_with('-') => {
                    let takes = if head.contains('<') { " <>" } else { "" };
                    for name in head.split([',', ' ']).filter(|word| word.starts_with('-')) {
                        argument = name.trim_end_matches('.').to_owned();
                        self.add(subject, format!("{argument}{takes}"));
                    }
                }
                _ => {}
            }
            if argument != before {
                text.clear();
            }
            text.extend([" ", entry]);
            if !argument.is_empty() {
                self.add_notes(subject, &argument, &text);
            }
        }
        commands
    }

    /// Notes what clap appends to the help text of an argument.
    fn add_notes(&mut self, subject: &str, argument: &str, text: &str) {
        let note = |name: &str| Some(text.split_once(&format!("[{name}: "))?.1.split_once(']')?.0);
        // A default of several words is prose in the help text.
        if let Some(default) = note("default").filter(|default| !default.contains(' ')) {
            self.add(subject, format!("{argument} defaults to {default}"));
        }
        if let Some(variable) = note("env") {
            self.add(subject, format!("{argument} reads ${}", variable.trim_end_matches('=')));
        }
        for value in note("possible values").into_iter().flat_map(|all| all.split(", ")) {
            self.add(subject, format!("{argument}={value}"));
        }
    }

    fn without(&self, other: &Surface) -> Surface {
        let mut rest = Surface::default();
        for (subject, facts) in &self.0 {
            let is_missing = |fact: &&String| other.0.get(subject).is_none_or(|known| !known.contains(*fact));
            facts.iter().filter(is_missing).for_each(|fact| rest.add(subject, fact));
        }
        rest
    }

    fn parse(text: &str) -> Surface {
        let mut surface = Surface::default();
        for line in text.lines() {
            let (subject, facts) = line.split_once(AFTER_SUBJECT).expect(EXPECTED);
            facts.split(BETWEEN_FACTS).for_each(|fact| surface.add(subject, fact));
        }
        surface
    }

    fn text(&self) -> String {
        let line = |(subject, facts): (&String, &BTreeSet<String>)| {
            let facts: Vec<&str> = facts.iter().map(String::as_str).collect();
            format!("{subject}{AFTER_SUBJECT}{}\n", facts.join(BETWEEN_FACTS))
        };
        self.0.iter().map(line).collect()
    }
}

#[cfg(test)]
mod tests;
