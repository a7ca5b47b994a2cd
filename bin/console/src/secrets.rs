//! Keeps passwords and tokens out of `ps`. Every user of a machine sees a process's arguments, and only its own user its
//! environment. So a program that gets a secret in an argument starts itself again, with that argument in a variable.

use std::ffi::{OsStr, OsString};
use std::os::unix::process::CommandExt;
use std::process::Command;
use std::{env, io};

/// What stands for such an argument.
const HIDDEN: &str = "(hidden)";
/// The variable that has it. The argument's number follows.
const VARIABLE: &str = "SYNAPSE_HIDDEN_ARGUMENT_";
/// Secrets that only the setup of a node needs.
const OF_THE_SETUP: [&str; 2] = ["SYNAPSE_ADMIN_DSN", "SYNAPSE_JOIN_TOKEN"];

/// The arguments as they were typed. It returns only in a process whose own show no secret, or with an error.
pub(crate) fn arguments() -> io::Result<Vec<OsString>> {
    let shown = Vec::from_iter(env::args_os());
    let secret = places(&shown);
    if secret.is_empty() {
        let typed = |(place, shown): (usize, OsString)| {
            let hidden = (shown == HIDDEN).then(|| env::var_os(format!("{VARIABLE}{place}")));
            hidden.flatten().unwrap_or(shown)
        };
        return Ok(shown.into_iter().enumerate().map(typed).collect());
    }
    let mut again = this_program()?;
    for (place, argument) in shown.iter().enumerate().skip(1) {
        match secret.contains(&place) {
            true => again.arg(HIDDEN).env(format!("{VARIABLE}{place}"), argument),
            false => again.arg(argument),
        };
    }
    Err(again.exec())
}

/// The numbers of the arguments that may have a secret. To hide one too many does no harm.
pub(crate) fn places(arguments: &[OsString]) -> Vec<usize> {
    let is_secret = |place: &usize| {
        let text = arguments[*place].to_string_lossy();
        let mut after_password = text.split("password").skip(1);
        after_password.any(|rest| rest.trim_start().starts_with('='))
            || text
                .split_once("://")
                .is_some_and(|(_, rest)| rest.contains(['@', '?']))
            || text.starts_with("--token=")
            || arguments[place - 1] == "--token" && text != HIDDEN
    };
    (1..arguments.len()).filter(is_secret).collect()
}

/// Replaces this process by the same program with these arguments, which knows none of the secrets that it was set up with.
/// Returns only if that fails.
pub fn start_again_with(arguments: &[&OsStr]) -> io::Error {
    let mut again = match this_program() {
        Ok(command) => command,
        Err(error) => return error,
    };
    for (name, _) in env::vars_os() {
        if name
            .to_str()
            .is_some_and(|it| it.starts_with(VARIABLE) || OF_THE_SETUP.contains(&it))
        {
            again.env_remove(name);
        }
    }
    again.args(arguments).exec()
}

fn this_program() -> io::Result<Command> {
    let mut command = Command::new(env::current_exe()?);
    command.arg0(env::args_os().next().unwrap_or_default());
    Ok(command)
}
