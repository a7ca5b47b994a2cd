use std::fs::File;
use std::path::Path;
use std::process::{Command, Output};

use tempfile::TempDir;

use crate::Logs;
use crate::server::{is_root, output, read, server_bin};

/// A page of documentation that a test follows to the letter: all its blocks marked `bash` run one after the other, in
/// one shell.
#[derive(Debug)]
pub struct Page {
    _logs: Logs,
    home: TempDir,
}

impl Page {
    /// Makes a home directory for the page's reader, and puts these programs beside PostgreSQL's into `$PATH`.
    #[must_use]
    pub fn reader(programs: &[&str]) -> Page {
        let home = tempfile::Builder::new().prefix("pg").tempdir_in("/tmp");
        let home = home.expect("there is room in /tmp");
        let page = Page {
            _logs: Logs::below(home.path()),
            home,
        };
        let bin = page.home().join("bin");
        std::fs::create_dir(&bin).expect("a new directory");
        for program in programs {
            // The build's directory may be closed to the user that runs the page.
            let name = Path::new(program).file_name().expect("a program has a name");
            std::fs::copy(program, bin.join(name)).expect("the program was built");
        }
        page
    }

    /// The reader's home directory.
    #[must_use]
    pub fn home(&self) -> &Path {
        self.home.path()
    }

    /// Runs the page as a user that PostgreSQL starts for: `postgres` when the test runs as root.
    #[must_use]
    pub fn follow(&self, text: &str) -> Output {
        let file = self.home().join("page.sh");
        std::fs::write(&file, script(text)).expect("there is room in /tmp");
        let path = [self.home().join("bin"), server_bin("own")];
        let path = std::env::join_paths(
            path.into_iter()
                .chain(std::env::split_paths(&std::env::var_os("PATH").unwrap_or_default())),
        );
        let mut command = match is_root() {
            true => Command::new("setpriv"),
            false => Command::new("bash"),
        };
        if is_root() {
            output(Command::new("chown").args(["-R", "postgres"]).arg(self.home()));
            command.args(["--reuid=postgres", "--regid=postgres", "--init-groups", "bash"]);
        }
        // Files, not pipes: servers that a page leaves behind when it fails would hold these open.
        let said = ["stdout", "stderr"].map(|name| self.home().join(name));
        let [stdout, stderr] = said
            .clone()
            .map(|path| File::create(path).expect("there is room in /tmp"));
        let status = command
            .arg(file)
            .env("HOME", self.home())
            .env("PATH", path.expect("no directory has a colon in its name"))
            .current_dir(self.home())
            .stdout(stdout)
            .stderr(stderr)
            .status()
            .expect("the shell runs");
        let [stdout, stderr] = said.map(|path| read(&path));
        Output { status, stdout, stderr }
    }
}

/// The page's blocks as one script.
fn script(page: &str) -> String {
    let mut script = String::from("set -euo pipefail\n");
    let mut within = false;
    for line in page.lines() {
        match line {
            "```bash" => within = true,
            "```" => within = false,
            line if within => {
                script.push_str(line);
                script.push('\n');
            }
            _ => {}
        }
    }
    script
}
