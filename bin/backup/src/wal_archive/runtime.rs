use tokio::runtime::Runtime;

/// Runs work on a runtime of its own. A command that needs none, such as most calls of `fetch`, starts no threads.
pub(crate) fn block_on<T>(work: impl Future<Output = anyhow::Result<T>>) -> anyhow::Result<T> {
    Runtime::new()?.block_on(work)
}
