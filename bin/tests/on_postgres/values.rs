//! Every kind of value, key and table.

mod domains;
mod encodings;
mod fields;
mod keys;
mod names;
mod tables;
mod toast;
mod types;
mod vectors;
