//! The checks of `make history` find each kind of violation in a doctored history, and none in an honest one.
#![cfg(test)]

mod checks;
mod doctored;
