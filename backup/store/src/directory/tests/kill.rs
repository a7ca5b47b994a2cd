//! Tests writers that are killed at random moments.

use std::io::{BufRead, BufReader, Write};
use std::path::Path;
use std::process::{Command, Stdio};

use bytes::Bytes;
use rand::rngs::SmallRng;
use rand::{Rng, RngExt, SeedableRng};

use super::super::Directory;
use super::{age, unfinished};
use crate::object::Span;

const WRITER: &str = "SYNAPSE_TEST_STORE_WRITER";
const ROUNDS: usize = 10;

/// The contents of an object, which are determined by its number.
fn sample(number: u64) -> Bytes {
    let mut random = SmallRng::seed_from_u64(number);
    let mut bytes = vec![0; random.random_range(0..200_000)];
    random.fill_bytes(&mut bytes);
    bytes.into()
}

/// Creates objects for ever, in each of the ways in turn, and prints which are durable.
async fn write(root: &Path, first: u64) {
    let (directory, mut out) = (Directory::open(root).await.unwrap(), std::io::stdout());
    for number in first.. {
        let (path, bytes) = (format!("{}/{number}", number % 5), sample(number));
        match number % 3 {
            0 => drop(directory.create(&path, bytes).await.unwrap()),
            1 => directory.replace(&path, bytes).await.unwrap(),
            _ => {
                let mut upload = directory.upload(&path).await.unwrap();
                for piece in bytes.chunks(50_000) {
                    upload.write(Bytes::copy_from_slice(piece)).await.unwrap();
                }
                let _ = upload.finish().await.unwrap();
            }
        }
        // The writer ends when its parent process is gone.
        if writeln!(out, "durable {number}").and_then(|()| out.flush()).is_err() {
            std::process::exit(1);
        }
    }
}

#[tokio::test]
async fn killed_writers_leave_whole_objects_and_nothing_else() {
    if let Ok(task) = std::env::var(WRITER) {
        let (first, root) = task.split_once(' ').unwrap();
        return write(Path::new(root), first.parse().unwrap()).await;
    }
    let root = tempfile::tempdir().unwrap();
    let mut next = 0;
    for round in 0..ROUNDS {
        let mut writer = Command::new(std::env::current_exe().unwrap())
            .args([
                "--exact",
                "directory::tests::kill::killed_writers_leave_whole_objects_and_nothing_else",
                "--nocapture",
            ])
            .env(WRITER, format!("{next} {}", root.path().display()))
            .stdout(Stdio::piped())
            .stderr(Stdio::null())
            .spawn()
            .unwrap();
        let lines = BufReader::new(writer.stdout.take().unwrap()).lines();
        let mut promises = lines
            .map_while(Result::ok)
            .filter_map(|line| line.strip_prefix("durable ")?.parse::<u64>().ok());
        // Each round waits for another number of lines, and so kills the writer at another, unknown point.
        let waited_for = promises.nth(round * 2);
        writer.kill().unwrap();
        writer.wait().unwrap();
        let promised = promises
            .last()
            .or(waited_for)
            .expect("the writer does not end by itself");

        age(root.path());
        let directory = Directory::open(root.path()).await.unwrap();
        assert_eq!(unfinished(root.path()), 0, "round {round}");
        let objects = directory.list("").await.unwrap();
        let mut numbers: Vec<u64> = Vec::new();
        for object in objects {
            let number = object.path.rsplit('/').next().unwrap().parse().unwrap();
            let read = directory.read(&object.path, Span::Whole).await.unwrap();
            assert!(read.bytes == sample(number), "round {round}: {number}");
            numbers.push(number);
        }
        numbers.sort_unstable();
        assert!(
            numbers.iter().copied().eq(0..numbers.len() as u64),
            "round {round}: {numbers:?}"
        );
        next = numbers.len() as u64;
        assert!(
            next > promised,
            "round {round}: {promised} was durable, and {next} objects are there"
        );
    }
}
