//! Clusters in which each node's clock can be set. Server and daemon run under libfaketime, which the tests'
//! prerequisites install.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use crate::cluster::{Cluster, Programs, Server};

/// Where `.ci/prerequisites` puts a link to the library.
pub(crate) const LIBRARY: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../.servers/libfaketime.so.1");

impl Cluster {
    /// A cluster of nodes with these servers, all ready. Their clocks are right until [`Cluster::set_clock`] changes
    /// them.
    pub(crate) async fn with_clocks(servers: &[Server]) -> Cluster {
        let library = fs::canonicalize(LIBRARY).expect("libfaketime is installed; run .ci/prerequisites test");
        let cluster = Cluster::start_with(servers, |dir| {
            let of_node = |(i, server): (usize, &Server)| {
                let name = format!("n{}", i + 1);
                (name.clone(), faked_server(dir, &library, &name, server.bin(), AT_ONCE))
            };
            let servers = servers.iter().enumerate().map(of_node).collect();
            let synapsed = faked_synapsed(dir, &library);
            Programs {
                servers,
                synapsed,
                schema_changes: None,
                endpoint: None,
            }
        })
        .await;
        cluster.until_mode("replicate").await;
        cluster
    }

    /// Sets the clock of a node's server and daemon, in seconds ahead of this machine's; negative is behind.
    pub(crate) fn set_clock(&self, node: &str, seconds: i32) {
        write(&clock(self.dir(), node), &format!("{seconds:+}\n"), 0o644);
    }
}

/// The file with a node's clock.
fn clock(dir: &Path, node: &str) -> PathBuf {
    dir.join("clocks").join(node)
}

/// A program sees at once that its clock was set.
const AT_ONCE: &str = "FAKETIME_NO_CACHE=1";

/// The environment for programs that use the clock of `node`, as shell commands. Timers are not faked, so they do not
/// jump when a clock is set.
fn environment(library: &Path, clock: &str, caching: &str) -> String {
    format!(
        "export LD_PRELOAD='{}' FAKETIME_TIMESTAMP_FILE={clock} {caching} FAKETIME_DONT_FAKE_MONOTONIC=1 \
         NO_FAKE_STAT=1 FAKETIME_DISABLE_SHM=1\n",
        library.display()
    )
}

/// Creates a directory with wrappers that run the programs of `bin` with the clock of `node`.
pub(crate) fn faked_server(dir: &Path, library: &Path, node: &str, bin: PathBuf, caching: &str) -> PathBuf {
    remove_leftovers();
    let file = clock(dir, node);
    write(&file, "+0\n", 0o644);
    let faked = dir.join("servers").join(node);
    let libraries = bin
        .parent()
        .map(|root| root.join("lib"))
        .filter(|_| !bin.starts_with("/usr"));
    let libraries = libraries.map_or(String::new(), |lib| {
        format!("export LD_LIBRARY_PATH='{}'\n", lib.display())
    });
    for (program, faketime) in [
        ("initdb", String::new()),
        (
            "postgres",
            environment(library, &format!("'{}'", file.display()), caching),
        ),
    ] {
        let real = bin.join(program);
        let script = format!("#!/bin/sh\n{libraries}{faketime}exec '{}' \"$@\"\n", real.display());
        write(&faked.join(program), &script, 0o755);
    }
    faked
}

/// Creates a wrapper for the daemon. It uses the clock of the node whose configuration it is given; the name of the
/// configuration's directory is the node's name.
pub(crate) fn faked_synapsed(dir: &Path, library: &Path) -> PathBuf {
    let of_node = format!(
        "'{}'/\"$(basename \"$(dirname \"$2\")\")\"",
        dir.join("clocks").display()
    );
    let script = format!(
        "#!/bin/sh\n{}exec '{}' \"$@\"\n",
        environment(library, &of_node, AT_ONCE),
        env!("CARGO_BIN_EXE_synapsed")
    );
    let faked = dir.join("synapsed");
    write(&faked, &script, 0o755);
    faked
}

/// Older versions of the library name a semaphore and shared memory after each process, and a killed one leaves them behind. A
/// later program with that id then fails to start.
pub(crate) fn remove_leftovers() {
    for entry in fs::read_dir("/dev/shm").unwrap().map(Result::unwrap) {
        let name = entry.file_name().to_string_lossy().into_owned();
        let process = ["sem.faketime_sem_", "faketime_shm_"]
            .iter()
            .find_map(|it| name.strip_prefix(it));
        if process.is_some_and(|it| !Path::new("/proc").join(it).exists()) {
            // Another test may be faster, and another user's are not ours to remove.
            drop(fs::remove_file(entry.path()));
        }
    }
}

/// Writes a file atomically. Any user may read it and enter its directories.
fn write(path: &Path, text: &str, mode: u32) {
    let parent = path.parent().expect("a file is in a directory");
    fs::create_dir_all(parent).unwrap();
    fs::set_permissions(parent, fs::Permissions::from_mode(0o755)).unwrap();
    let new = path.with_extension("new");
    fs::write(&new, text).unwrap();
    fs::set_permissions(&new, fs::Permissions::from_mode(mode)).unwrap();
    fs::rename(&new, path).unwrap();
}
