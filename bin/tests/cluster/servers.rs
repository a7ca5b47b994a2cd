use std::path::{Path, PathBuf};

/// Which PostgreSQL a node runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Server {
    /// The machine's own, PostgreSQL 15 on Debian 12.
    Own,
    /// PostgreSQL 18, which the tests' prerequisites install beside it.
    Eighteen,
    /// PostgreSQL 16 with pgvector, which they install as well.
    WithVector,
    /// Another major that they install.
    Major(&'static str),
}

/// One node with each of these two majors. Most tests run on them.
pub(crate) const MIXED: [Server; 2] = [Server::Own, Server::Eighteen];

impl Server {
    /// The directory of the server's programs. If a server is missing, the test fails; it is not skipped.
    /// `make test` needs no other server than the machine's own, and sets `SYNAPSE_OWN_SERVER` to have only that.
    pub(crate) fn bin(self) -> PathBuf {
        let is_own_only = std::env::var_os("SYNAPSE_OWN_SERVER").is_some();
        match if is_own_only { Server::Own } else { self } {
            Server::Own => {
                synapse_engine_sandbox::Server::find()
                    .expect("this machine has a PostgreSQL server")
                    .bin
            }
            Server::Eighteen => beside("18"),
            Server::Major(major) => beside(major),
            Server::WithVector => beside("vector"),
        }
    }
}

fn beside(name: &str) -> PathBuf {
    let bin = Path::new(env!("CARGO_MANIFEST_DIR"))
        .join("../.servers")
        .join(name)
        .join("bin");
    assert!(
        bin.join("postgres").is_file(),
        "no PostgreSQL in .servers/{name}; run .ci/prerequisites test"
    );
    bin
}
