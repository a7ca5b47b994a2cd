//! Proposes a million commands to the metadata log of one node, and prints how large its files are on the way.
//!
//! `cargo run --release -p synapse-engine-metadata --example growth`

use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use synapse_engine_cluster::{Command, Founding, Profile};
use synapse_engine_identity::{Incarnation, Origin};
use synapse_engine_metadata::{Carrier, Metadata, Timing};

const COMMANDS: u64 = 1_000_000;
/// Proposals that wait at the same time. They share entries.
const TOGETHER: u64 = 256;
const PATIENCE: Duration = Duration::from_secs(60);

/// There is no other node.
#[derive(Debug)]
struct Nobody;

impl Carrier for Nobody {
    fn carry(&self, to: Origin, _message: Vec<u8>) -> BoxFuture<'_, std::io::Result<Vec<u8>>> {
        Box::pin(async move { Err(std::io::Error::other(format!("there is no {to}"))) })
    }
}

#[tokio::main]
async fn main() -> Result<(), Box<dyn std::error::Error>> {
    let dir = tempfile::tempdir()?;
    let me = Origin {
        node: "n1".parse()?,
        incarnation: Incarnation(1),
    };
    let log = Metadata::open(dir.path(), me, Timing::NEAR, Arc::new(Nobody)).await?;
    let profile = Profile {
        address: "127.0.0.1:1".to_owned(),
        commands: Command::VERSION,
    };
    let founding = Founding {
        members: vec![(me, 0, profile)],
        places: 16,
    };
    log.found(founding, PATIENCE).await?;
    let began = Instant::now();
    for round in 0..COMMANDS / TOGETHER {
        let propose = |number: u64| {
            let command = Command::Set {
                name: format!("setting {}", number % 100),
                value: Some(number.to_string()),
            };
            log.propose(vec![command], PATIENCE)
        };
        let first = round * TOGETHER;
        futures_util::future::try_join_all((first..first + TOGETHER).map(propose)).await?;
        if round % (COMMANDS / TOGETHER / 10) == 0 {
            let (seconds, bytes) = (began.elapsed().as_secs(), size(dir.path())?);
            println!(
                "{} commands, {seconds} s: {} kB on disk",
                first + TOGETHER,
                bytes / 1000
            );
        }
    }
    log.close().await;
    println!("closed: {} kB on disk", size(dir.path())? / 1000);
    Ok(())
}

fn size(dir: &Path) -> std::io::Result<u64> {
    let mut bytes = 0;
    for entry in std::fs::read_dir(dir)? {
        let entry = entry?;
        let kind = entry.file_type()?;
        bytes += if kind.is_dir() {
            size(&entry.path())?
        } else {
            entry.metadata()?.len()
        };
    }
    Ok(bytes)
}
