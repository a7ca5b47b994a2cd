//! Man pages, shell completions and the reference, made from a program's own commands.

use std::io::Write;
use std::path::Path;
use std::{fs, io, process};

use clap::{Command, Parser};
use clap_complete::Shell;

use crate::{reference, secrets};

/// Reads the program's arguments. `PROGRAM --write-manuals DIR` instead writes its man pages and completions into `DIR`,
/// laid out as in `/usr/share`, and ends the program. `PROGRAM --print-reference` prints its part of
/// `docs/reference/commands.md`.
#[must_use]
pub fn parse<A: Parser>() -> A {
    let arguments = secrets::arguments().unwrap_or_else(|error| {
        eprintln!("error: cannot hide a secret among the arguments: {error}; hint: pass it in the environment");
        process::exit(2);
    });
    if let [_, option, share] = arguments.as_slice()
        && option == "--write-manuals"
    {
        if let Err(error) = write(A::command(), Path::new(share)) {
            eprintln!("error: cannot write manuals into {}: {error}", share.display());
            process::exit(2);
        }
        process::exit(0);
    }
    if let [_, option] = arguments.as_slice()
        && option == "--print-reference"
    {
        let printed = io::stdout().write_all(reference::markdown(A::command()).as_bytes());
        process::exit(if printed.is_ok() { 0 } else { 2 });
    }
    A::try_parse_from(&arguments).unwrap_or_else(|error| {
        // The message repeats a wrong argument, or the part after its option.
        let whole = Vec::from_iter(
            secrets::places(&arguments)
                .into_iter()
                .map(|it| arguments[it].to_string_lossy()),
        );
        let values = whole.iter().map(|it| {
            it.split_once('=')
                .filter(|_| it.starts_with("--"))
                .map_or(&**it, |it| it.1)
        });
        let said = error.render().to_string();
        let shown = values
            .filter(|it| !it.is_empty())
            .fold(said.clone(), |text, value| text.replace(value, "(hidden)"));
        if shown == said {
            error.exit();
        }
        eprint!("{shown}");
        process::exit(error.exit_code())
    })
}

fn write(command: Command, share: &Path) -> io::Result<()> {
    let name = command.get_name();
    let folder = |path: &str| fs::create_dir_all(share.join(path)).map(|()| share.join(path));
    for (shell, place, file) in [
        (Shell::Bash, "bash-completion/completions", name.to_owned()),
        (Shell::Zsh, "zsh/vendor-completions", format!("_{name}")),
        (Shell::Fish, "fish/vendor_completions.d", format!("{name}.fish")),
    ] {
        let mut script = Vec::new();
        clap_complete::generate(shell, &mut command.clone(), name, &mut script);
        fs::write(folder(place)?.join(file), script)?;
    }
    clap_mangen::generate_to(command, folder("man/man1")?)
}
