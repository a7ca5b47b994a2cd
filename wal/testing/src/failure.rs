//! What a test that fails leaves for `.ci/runner`, and for the person who looks for the cause.

use std::any::Any;
use std::fmt::Display;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Logs lie at most so far below the directory of a cluster.
const DEPTH_MAX: usize = 3;
/// How the panic of a test that has run out of time begins. `.ci/runner` looks for it.
const OUT_OF_TIME: &str = "out of time:";

/// Fails a test whose wait has reached its deadline. The gate runs such a test once more, so a wrong result must never
/// be reported this way.
#[track_caller]
pub fn out_of_time(what: impl Display) -> ! {
    panic!("{OUT_OF_TIME} {what}")
}

/// Whether a panic comes from [`out_of_time`].
pub(crate) fn is_out_of_time(panic: &(dyn Any + Send)) -> bool {
    panic
        .downcast_ref::<String>()
        .is_some_and(|message| message.starts_with(OUT_OF_TIME))
}

/// The logs below a scratch directory. If this is dropped by a failing test, they are copied to
/// `target/tmp/failures/TEST`. So it must be dropped before the directory is emptied.
///
/// A test that is killed drops nothing. The link that it leaves in that folder leads the runner to its servers.
#[derive(Debug)]
pub struct Logs {
    scratch: PathBuf,
    kept: PathBuf,
}

impl Logs {
    /// Watches the files below `scratch` whose names end with `log`.
    #[must_use]
    pub fn below(scratch: &Path) -> Logs {
        let test = std::env::var("NEXTEST_TEST_NAME").unwrap_or_else(|_| "unnamed".to_owned());
        Logs::kept_in(&crate::target::scratch().join("failures").join(test), scratch)
    }

    fn kept_in(folder: &Path, scratch: &Path) -> Logs {
        let logs = Logs {
            scratch: scratch.to_owned(),
            kept: folder.join(scratch.file_name().expect("a scratch directory has a name")),
        };
        let linked = fs::create_dir_all(folder).and_then(|()| std::os::unix::fs::symlink(scratch, logs.link()));
        linked.expect("the build directory takes files");
        logs
    }

    fn link(&self) -> PathBuf {
        self.kept.with_extension("running")
    }
}

impl Drop for Logs {
    fn drop(&mut self) {
        if std::thread::panicking() {
            match copy_logs(&self.scratch, &self.kept, DEPTH_MAX) {
                Ok(()) => eprintln!("the logs are in {}", self.kept.display()),
                Err(error) => eprintln!("the logs of {} are not kept: {error}", self.scratch.display()),
            }
        }
        if let Err(error) = fs::remove_file(self.link()) {
            eprintln!("{} stays: {error}", self.link().display());
        }
    }
}

fn copy_logs(from: &Path, to: &Path, depth: usize) -> io::Result<()> {
    for entry in fs::read_dir(from)? {
        let entry = entry?;
        let (kind, copy) = (entry.file_type()?, to.join(entry.file_name()));
        if kind.is_dir() && depth > 1 {
            copy_logs(&entry.path(), &copy, depth - 1)?;
        } else if kind.is_file() && entry.file_name().as_encoded_bytes().ends_with(b"log") {
            fs::create_dir_all(to)?;
            fs::copy(entry.path(), copy)?;
        }
    }
    Ok(())
}

#[cfg(test)]
mod tests;
