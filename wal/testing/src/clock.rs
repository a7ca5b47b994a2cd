//! A time of day that a test can set for running programs. Their timers do not jump.
//!
//! libfaketime reads its file within each call, which is not safe in PostgreSQL's signal handlers.

use std::fs::{self, OpenOptions, Permissions};
use std::os::unix::fs::{FileExt, PermissionsExt};
use std::path::PathBuf;
use std::process::Command;

use crate::output;

const EXPECTED: &str = "the test can write its own directory";
const SOURCE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/src/clock.c");

/// The directory of one clock.
#[derive(Debug)]
pub struct Clock(pub PathBuf);

impl Clock {
    /// Makes its files, which any user may read. It is right at first.
    pub fn create(&self) {
        let [library, offsets] = self.files();
        fs::create_dir_all(&self.0).expect(EXPECTED);
        fs::write(&offsets, [0; 12]).expect(EXPECTED);
        let arguments = ["-shared", "-fPIC", "-Wall", "-Wextra", "-Werror", SOURCE, "-ldl", "-o"];
        output(Command::new("cc").args(arguments).arg(&library));
        for path in [&self.0, &library, &offsets] {
            fs::set_permissions(path, Permissions::from_mode(0o755)).expect(EXPECTED);
        }
    }

    /// The variables of a program that goes by it, each as `NAME=VALUE`.
    #[must_use]
    pub fn environment(&self) -> [String; 2] {
        let [library, offsets] = self.files();
        [
            format!("LD_PRELOAD={}", library.display()),
            format!("SYNAPSE_TEST_CLOCK={}", offsets.display()),
        ]
    }

    /// Sets it so many seconds ahead of the machine's. The last write changes one byte, so no program sees half of a number.
    pub fn set(&self, seconds: i32) {
        let [_, offsets] = self.files();
        let next = u32::from(fs::read(&offsets).expect(EXPECTED).starts_with(&[0; 4]));
        let file = OpenOptions::new().write(true).open(offsets).expect(EXPECTED);
        for (bytes, at) in [(seconds.to_ne_bytes(), 4 + 4 * next), (next.to_ne_bytes(), 0)] {
            file.write_all_at(&bytes, at.into()).expect(EXPECTED);
        }
    }

    fn files(&self) -> [PathBuf; 2] {
        ["clock.so", "offsets"].map(|name| self.0.join(name))
    }
}
