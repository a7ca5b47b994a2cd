//! Where the configuration comes from.

use std::path::Path;
use std::process::ExitCode;

use synapse_bin_console::Output;
use synapse_engine_node::Config;

use crate::arguments::Command;
use crate::first::First;

/// Writes the configuration, if the command does, and reads it. Returns it with what is left to do before the node starts.
pub(crate) async fn configure(
    file: &Path,
    command: Option<Command>,
    output: Output,
) -> Result<(Config, Option<First>), ExitCode> {
    let first = match command {
        Some(Command::Adopt(adopt)) => return Ok((adopt.run(file, output).await?, None)),
        Some(Command::Restore(restore)) => return Ok((restore.run(file, output).await?, None)),
        Some(Command::First(first)) => Some(first),
        Some(Command::Endpoint { .. }) | None => None,
    };
    let config = match &first {
        Some(First::Join {
            admin_dsn: Some(admin),
            token: Some(token),
            shape,
            common,
            ..
        }) => {
            shape
                .clone()
                .join(file, admin, token, (!common.no_start, output))
                .await?
        }
        Some(_) | None => Config::load(file).map_err(|error| invalid(&error))?,
    };
    Ok((config, first))
}

pub(crate) fn invalid(error: &dyn std::error::Error) -> ExitCode {
    eprintln!("error: {error}");
    ExitCode::from(2)
}
