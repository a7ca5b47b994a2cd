//! `pg_recvlogical`, PostgreSQL's own reader of logical slots.

use std::path::Path;

use synapse_wal_types::Lsn;
use tokio::process::Command;

use crate::plain::PlainServer;
use crate::sql::DATABASE;

/// The publication that every publisher has.
pub(crate) const PUBLICATION: &str = "benchmark";

/// A command that streams `slot` and discards the output, up to `until` or for ever. It requests the same options as
/// our own client.
pub(crate) fn command(bin: &Path, server: &PlainServer, major: u32, slot: &str, until: Option<Lsn>) -> Command {
    let mut command = Command::new(bin.join("pg_recvlogical"));
    command
        .arg("-h")
        .arg(&server.socket_dir)
        .args(["-p", &server.port.to_string(), "-U", "postgres", "-d", DATABASE]);
    read(command.args(["--slot", slot]), major, Path::new("/dev/null"), until);
    command
}

/// The same for a command that names its server and slot, with the output in `file`.
pub(crate) fn read(command: &mut Command, major: u32, file: &Path, until: Option<Lsn>) {
    command
        .args(["--start", "--no-loop", "--fsync-interval=0", "--file"])
        .arg(file);
    let options = [
        format!("proto_version={}", protocol(major)),
        format!("publication_names={PUBLICATION}"),
        "messages=true".to_owned(),
    ];
    for option in &options {
        command.args(["--option", option]);
    }
    if let Some(until) = until {
        command.args(["--endpos", &until.to_string()]);
    }
    command.stdin(std::process::Stdio::null()).kill_on_drop(true);
}

/// The newest protocol version that a server supports. Our client requests the same. Version 2 streams transactions
/// (14), 3 has two-phase commit (15), and 4 has parallel apply (16).
fn protocol(major: u32) -> u8 {
    match major {
        ..=14 => 2,
        15 => 3,
        16.. => 4,
    }
}
