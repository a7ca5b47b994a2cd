#![expect(clippy::cast_possible_truncation, reason = "tests build bytes from small numbers")]

mod blocks;
mod coverage;
mod cut;
mod envelope;
mod manifest;
mod names;
mod retention;
mod target;
mod written;
