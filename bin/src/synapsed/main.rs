//! `synapsed`: the daemon that runs beside a PostgreSQL server.

mod arguments;
mod check;
mod configure;
mod daemon;
mod first;
mod guided;

use std::io::Write;
use std::process::ExitCode;

use clap::error::ErrorKind;
use synapse_bin_console::logging;
use synapse_engine_node::{Endpoint, Standalone, run, run_endpoint};

use arguments::{Arguments, Command};
use configure::{configure, invalid};

/// As much as the main thread has. Unoptimised, the frames of a writer's nested futures exceed the usual 2 MB.
const STACK_BYTES: usize = 8 << 20;

fn main() -> ExitCode {
    let arguments: Arguments = synapse_bin_console::parse();
    let Some(file) = arguments.config else {
        let missing = "the following required arguments were not provided:\n  --config <CONFIG>";
        <Arguments as clap::CommandFactory>::command()
            .error(ErrorKind::MissingRequiredArgument, missing)
            .exit()
    };
    logging::start(arguments.log_format);
    let mut builder = tokio::runtime::Builder::new_multi_thread();
    let runtime = match builder.enable_all().thread_stack_size(STACK_BYTES).build() {
        Ok(runtime) => runtime,
        Err(error) => {
            eprintln!("error: failed to start the runtime: {error}");
            return ExitCode::FAILURE;
        }
    };
    if let Some(Command::Endpoint { token }) = arguments.command {
        return match Standalone::load(&file) {
            Ok(config) if arguments.check => {
                Endpoint::check(&config.endpoint).map_or_else(|error| invalid(&error), |()| ExitCode::SUCCESS)
            }
            Ok(config) => runtime.block_on(daemon::run(|stop, reload| run_endpoint(config, token, stop, reload))),
            Err(error) => invalid(&error),
        };
    }
    // These two change nothing, whatever follows them.
    let command = arguments
        .command
        .filter(|_| !arguments.check && !arguments.admin_script);
    let sets_up = command.is_some();
    let (config, first) = match runtime.block_on(configure(&file, command, arguments.output)) {
        Ok(configured) => configured,
        Err(ended) => return ended,
    };
    if arguments.admin_script {
        let printed = writeln!(std::io::stdout(), "{}", synapse_engine_node::admin_script(&config));
        return printed.map_or(ExitCode::FAILURE, |()| ExitCode::SUCCESS);
    }
    if arguments.check {
        if let Some(Err(error)) = config.endpoint.as_ref().map(Endpoint::check) {
            return invalid(&error);
        }
        return runtime.block_on(check::run(&config, arguments.output));
    }
    if let Some(first) = first
        && let Err(ended) = runtime.block_on(first.run(&config))
    {
        return ended;
    }
    match sets_up {
        true => daemon::start_again(&file, arguments.log_format),
        false => runtime.block_on(daemon::run(|stop, reload| run(config, stop, reload))),
    }
}
