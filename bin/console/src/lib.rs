//! The output that all commands have in common.
//!
//! *What it is.* Data on stdout, for people or as JSON ([`Output`]), aligned text ([`columns`]), logs on stderr
//! ([`logging`]), and the progress of long work ([`Progress`]). [`parse`] gives each program its manuals, and hides the
//! secrets among its arguments.
//!
//! *What it is not.* It knows nothing about the data that are printed.
//!
//! *Where to start.* [`Output`].

pub mod columns;
mod failure;
pub mod logging;
mod manuals;
mod output;
mod printable;
mod progress;
mod reference;
mod secrets;

pub use failure::explain;
pub use manuals::parse;
pub use output::{Output, narrate};
pub use printable::printable;
pub use progress::Progress;
pub use secrets::start_again_with;
