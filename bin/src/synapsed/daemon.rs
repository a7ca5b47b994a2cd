use std::path::Path;
use std::process::ExitCode;
use std::sync::Arc;

use synapse_bin_console::logging::Format;
use synapse_bin_console::start_again_with;
use synapse_engine_node::{Error, ErrorClass};
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;

/// Runs a node or an endpoint until it is told to stop. Exit codes: 0 stopped, 2 configuration, 1 failed.
pub(crate) async fn run<F: Future<Output = Result<(), Error>>>(
    start: impl FnOnce(CancellationToken, Arc<Notify>) -> F,
) -> ExitCode {
    let (shutdown, reload) = (CancellationToken::new(), Arc::new(Notify::new()));
    tokio::spawn(signals(shutdown.clone(), Arc::clone(&reload)));
    match start(shutdown, reload).await {
        Ok(()) => ExitCode::SUCCESS,
        Err(error) => {
            tracing::error!(%error, "the daemon is exiting");
            failed(error)
        }
    }
}

/// After the setup of a node, runs it as `synapsed --config FILE`. So the daemon has no superuser's password and no token.
pub(crate) fn start_again(file: &Path, format: Format) -> ExitCode {
    let mut arguments = vec!["--config".as_ref(), file.as_os_str()];
    match format {
        Format::Text => {}
        Format::Json => arguments.push("--log-format=json".as_ref()),
    }
    let error = start_again_with(&arguments);
    eprintln!("error: the node is set up, and cannot be started: {error}; hint: run `synapsed --config FILE`");
    ExitCode::FAILURE
}

/// Prints the error. Exit codes: 2 configuration, 1 any other.
pub(crate) fn failed(error: Error) -> ExitCode {
    eprintln!("error: {error}");
    ExitCode::from(if error.class() == ErrorClass::Definite { 2 } else { 1 })
}

/// SIGTERM and SIGINT stop the daemon. SIGHUP makes it read its files again.
async fn signals(shutdown: CancellationToken, reload: Arc<Notify>) {
    let kinds = (SignalKind::terminate(), SignalKind::interrupt(), SignalKind::hangup());
    let (Ok(mut term), Ok(mut int), Ok(mut hup)) = (signal(kinds.0), signal(kinds.1), signal(kinds.2)) else {
        tracing::error!("cannot listen for signals");
        return;
    };
    loop {
        tokio::select! {
            _ = term.recv() => return shutdown.cancel(),
            _ = int.recv() => return shutdown.cancel(),
            _ = hup.recv() => reload.notify_one(),
        }
    }
}
