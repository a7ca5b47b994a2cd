//! What an operator asks of all cells, through any node. Each request goes on to the writers that can answer it.

mod cells;
pub(crate) mod commits;
mod moves;
