//! Who may connect to a sandbox. Its ports are open to every user of the machine, and a superuser can run programs.

use postgres_protocol::password::scram_sha_256;
use serde::{Deserialize, Serialize};

/// Only the sandbox's owner can enter the directory of the sockets.
pub(crate) const RULES: &str = "# Written by synapsectl sandbox.
local all         all trust
local replication all trust
host  all         all 127.0.0.1/32 scram-sha-256
host  replication all 127.0.0.1/32 scram-sha-256
";

/// The password of the role `postgres`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Login {
    /// It needs no quoting.
    pub password: String,
    /// What the servers store. All have the same salt, as if the role were replicated.
    pub(crate) verifier: String,
}

impl Login {
    pub(crate) fn random() -> Self {
        let password = format!("{:024x}", rand::random::<u128>() >> 32);
        let verifier = scram_sha_256(password.as_bytes());
        Login { password, verifier }
    }
}
