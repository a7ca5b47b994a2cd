//! Several named cases in one test, where servers of their own would take too long to start.

use std::any::Any;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::Pin;
use std::task::Poll;

use crate::failure::is_out_of_time;

/// Runs calls of async functions in turn, also after one has failed, and prints how each has ended. Then the test fails
/// if a case has. Cases only borrow their servers, so that these are dropped by the failure and keep their logs.
///
/// If the first failure is [`out_of_time`](crate::out_of_time), the other cases are named and do not run. What that case
/// has left unfinished could give them wrong results, and the gate would not repeat the test.
#[macro_export]
macro_rules! cases {
    ($($($path:ident)::+($($argument:expr),*)),+ $(,)?) => {{
        let mut cases = $crate::Cases::default();
        $(cases.run(stringify!($($path)::+), Box::pin(async { $($path)::+($($argument),*).await })).await;)+
        cases.finish();
    }};
}

/// The state of [`cases!`].
#[derive(Debug, Default)]
pub struct Cases {
    first_panic: Option<Box<dyn Any + Send>>,
    failed: Vec<&'static str>,
}

impl Cases {
    /// Runs one case, and catches its panic.
    pub async fn run(&mut self, name: &'static str, mut case: Pin<Box<dyn Future<Output = ()> + '_>>) {
        if self.first_panic.as_deref().is_some_and(is_out_of_time) {
            eprintln!("case {name} ... not run");
            return;
        }
        let ended = poll_fn(
            |context| match catch_unwind(AssertUnwindSafe(|| case.as_mut().poll(context))) {
                Ok(poll) => poll.map(Ok),
                Err(panic) => Poll::Ready(Err(panic)),
            },
        );
        match ended.await {
            Ok(()) => eprintln!("case {name} ... ok"),
            Err(panic) => {
                eprintln!("case {name} ... FAILED");
                self.failed.push(name);
                self.first_panic.get_or_insert(panic);
            }
        }
    }

    /// Fails the test if a case has failed. It resumes that panic, because `.ci/runner` would take a new one for a wrong
    /// result.
    pub fn finish(self) {
        if let Some(panic) = self.first_panic {
            eprintln!("failed cases: {}", self.failed.join(", "));
            resume_unwind(panic);
        }
    }
}

#[cfg(test)]
mod tests;
