//! Tests of the commands in the way a server calls them.
#![cfg(test)]

mod commands;
mod copies;
mod cut;
mod folders;
mod golden;
mod info;
mod kills;
mod lives;
mod outside;
mod page;
mod splits;
mod surface;
