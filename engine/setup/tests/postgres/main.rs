//! Sets up real PostgreSQL servers. Every scenario runs on every server that this machine has, and on at least one.

#[cfg(test)]
mod catalog;
#[cfg(test)]
mod check;
#[cfg(test)]
mod detach;
#[cfg(test)]
mod events;
#[cfg(test)]
mod grants;
#[cfg(test)]
mod install;
#[cfg(test)]
mod joining;
#[cfg(test)]
mod life;
#[cfg(test)]
mod origins;
#[cfg(test)]
mod sequences;
#[cfg(test)]
mod server;
#[cfg(test)]
mod upgrade;
