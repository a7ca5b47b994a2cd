//! Answers that come line by line: progress, results, and how the request ended.

mod progress;

use std::time::Duration;

use serde::Deserialize;
use serde_json::value::RawValue;
use tokio::sync::mpsc;

use crate::api::Call;
use crate::exit::{Exit, Failure};
use progress::{Bar, Progress};

/// How many lines may wait to be processed.
const LINES_AHEAD: usize = 16;

/// The content of an answer.
pub(crate) struct Followed {
    /// One result per table, exactly as the daemon sent it.
    pub(crate) tables: Vec<Box<RawValue>>,
    pub(crate) ended: Ended,
}

/// How the answer ended.
pub(crate) enum Ended {
    Done(Done),
    Failed(Failure),
    /// By ^C.
    Interrupted,
}

/// The last line of the daemon's answer.
#[derive(Debug, Deserialize)]
pub(crate) struct Done {
    pub(crate) equal: bool,
    /// What only one server has.
    #[serde(default)]
    pub(crate) unreplicated: Vec<String>,
}

/// One line of the answer.
#[derive(Deserialize)]
#[serde(rename_all = "snake_case")]
enum Line {
    Progress(Progress),
    Table(Box<RawValue>),
    Done(Done),
    Failed {
        status: u16,
        error: String,
        hint: Option<String>,
    },
}

/// Sends the request and collects the results until the end or ^C. It shows progress if stderr is a terminal.
pub(crate) async fn follow(call: Call, timeout: Duration) -> anyhow::Result<Followed> {
    let (lines, mut coming) = mpsc::channel(LINES_AHEAD);
    // This is a thread and not a task of the runtime, so that after ^C nothing waits for it.
    std::thread::spawn(move || {
        let take = |line| lines.blocking_send(Ok(line)).is_ok();
        if let Err(error) = call.follow(timeout, take) {
            // The send fails if the receiver has ended already.
            let _ = lines.blocking_send(Err(error));
        }
    });
    let mut bar = Bar::new();
    let mut tables = Vec::new();
    let mut interrupted = std::pin::pin!(tokio::signal::ctrl_c());
    let ended = loop {
        let line = tokio::select! {
            line = coming.recv() => line,
            _ = &mut interrupted => break Ended::Interrupted,
        };
        match line {
            None => break Ended::Failed(cut_short()),
            Some(Err(error)) => match error.downcast::<Failure>() {
                Ok(failure) => break Ended::Failed(failure),
                Err(error) => return Err(error),
            },
            Some(Ok(line)) => match read(&line) {
                Some(Line::Progress(progress)) => bar.show(&progress),
                Some(Line::Table(table)) => tables.push(table),
                Some(Line::Done(done)) => break Ended::Done(done),
                Some(Line::Failed { status, error, hint }) => {
                    break Ended::Failed(Failure::of_daemon(status, error, hint));
                }
                None => break Ended::Failed(cut_short()),
            },
        }
    };
    bar.clear();
    Ok(Followed { tables, ended })
}

/// Parses a line. If that fails, the answer was cut off within the line.
fn read(line: &str) -> Option<Line> {
    serde_json::from_str(line).ok()
}

fn cut_short() -> Failure {
    Failure::new(Exit::Unreachable, "the daemon's answer was cut off").hint("is synapsed still running there?")
}

#[cfg(test)]
mod tests;
