//! Man pages, shell completions and the reference, made from a program's own commands.

use std::ffi::OsString;
use std::io::Write;
use std::path::Path;
use std::{fs, io, process};

use clap::{Command, Parser};
use clap_complete::Shell;

use crate::reference;

/// Reads the program's arguments. `PROGRAM --write-manuals DIR` instead writes its man pages and completions into `DIR`,
/// laid out as in `/usr/share`, and ends the program. `PROGRAM --print-reference` prints its part of
/// `docs/reference/commands.md`.
#[must_use]
pub fn parse<A: Parser>() -> A {
    let arguments: Vec<OsString> = std::env::args_os().collect();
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
    A::parse_from(arguments)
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
