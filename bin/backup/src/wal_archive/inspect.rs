//! Prints WAL records as `pg_waldump` does, from files or from the archive.

mod count;
mod filter;
mod line;
mod source;

use std::io::Write;
use std::path::PathBuf;
use std::process::ExitCode;

use anyhow::Context;
use clap::Args;
use synapse_backup_store::StoreUrl;
use synapse_bin_backup::Place;
use synapse_bin_console::Output;
use synapse_wal_types::{Lsn, TimelineId};
use synapse_wal_xlog::{Record, Stats};

use crate::runtime::block_on;
use count::By;
use filter::Filter;

/// Prints WAL records as pg_waldump does: of segment files, or straight from the archive.
#[derive(Args)]
pub(crate) struct Inspect {
    /// Segment files, in order; none to read the archive
    files: Vec<PathBuf>,
    /// The archive: file:///DIRECTORY or s3://BUCKET/PREFIX
    // This is not a flattened `Place`, because clap would then require the store for files too.
    #[arg(long, env = "SYNAPSE_STORE", value_name = "URL")]
    store: Option<StoreUrl>,
    /// The file with the key that the archive is encrypted with
    #[arg(long, env = "SYNAPSE_KEY_FILE", value_name = "FILE")]
    key_file: Option<PathBuf>,
    /// The timeline to follow in the archive; the latest by default
    #[arg(long)]
    timeline: Option<u32>,
    /// Start at the first record at or after this position
    #[arg(long, value_name = "LSN")]
    start: Option<Lsn>,
    /// Stop before the first record at or after this position
    #[arg(long, value_name = "LSN")]
    end: Option<Lsn>,
    #[command(flatten)]
    filter: Filter,
    /// Stop after this many records
    #[arg(long, short = 'n')]
    limit: Option<u64>,
    /// Print counts instead: by resource manager, or by kind of record
    #[arg(long, value_enum)]
    stats: Option<By>,
}

/// What is done with each record.
enum Sink {
    Lines(Output),
    Stats(By, Box<Stats>),
}

impl Inspect {
    pub(crate) fn run(self, output: Output) -> anyhow::Result<ExitCode> {
        let mut sink = match self.stats {
            Some(by) => Sink::Stats(by, Box::new(Stats::new())),
            None => Sink::Lines(output),
        };
        let mut out = std::io::BufWriter::new(std::io::stdout().lock());
        let mut left = self.limit.unwrap_or(u64::MAX);
        let mut version = None;
        let mut look = |record: &Record<'_>| -> anyhow::Result<source::Next> {
            if left == 0 || self.end.is_some_and(|end| record.lsn >= end) {
                return Ok(source::Next::Enough);
            }
            if self.start.is_none_or(|start| record.lsn >= start) && self.filter.takes(record) {
                left -= 1;
                version = Some(record.version);
                sink.take(record, &mut out)?;
            }
            Ok(source::Next::More)
        };
        let key_file = self.key_file;
        let place = self.store.map(|store| Place {
            store,
            key_file,
            limit: None,
        });
        let ended = match (self.files.as_slice(), &place) {
            ([], None) => anyhow::bail!("nothing to read; hint: name segment files, or an archive with --store"),
            ([], Some(place)) => block_on(source::archive(
                place,
                self.timeline.map(TimelineId),
                self.start,
                &mut look,
            )),
            (files, _) => source::files(files, &mut look),
        };
        if let (Sink::Stats(by, stats), Some(version)) = (&sink, version) {
            count::print(*by, stats, version, output, &mut out)?;
        }
        out.flush().context("cannot write to stdout")?;
        ended.map(|()| ExitCode::SUCCESS)
    }
}

impl Sink {
    fn take(&mut self, record: &Record<'_>, out: &mut impl Write) -> anyhow::Result<()> {
        match self {
            Sink::Stats(_, stats) => stats.count(record),
            Sink::Lines(Output::Text) => writeln!(out, "{}", line::text(record)?)?,
            Sink::Lines(Output::Json) => writeln!(out, "{}", line::json(record))?,
        }
        Ok(())
    }
}
