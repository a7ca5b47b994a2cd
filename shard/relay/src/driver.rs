//! The relay's port: who decides where a client's statements go.

use synapse_shard_classify::Cache;

use crate::loss::{DIVERGED, rolled_back};
use crate::state::Status;
use crate::wire::{Request, Response};
use crate::{Binding, Problem, Relay, Sent};

/// Sees a session's messages before the relay does. Each method that returns true has dealt with its message.
///
/// A driver stops the relay with [`Step::Paused`](crate::Step::Paused) for work of its own, and learns from
/// [`Relay::take_ended`] when its state is outdated.
pub trait Driver {
    /// Sends a message of the client, mostly by [`Binding::admit`] and [`Binding::pass`].
    fn request(
        &mut self,
        binding: &mut Binding<'_>,
        message: Request<'_>,
        following: &[u8],
        cache: &mut Cache,
    ) -> Sent {
        match binding.admit(message)? {
            true => binding.pass(message, following, cache),
            false => Ok(()),
        }
    }

    /// A statement has failed.
    fn takes_error(&mut self, _binding: &mut Binding<'_>, _error: Response<'_>) -> bool {
        false
    }

    /// A statement of the client has ended with this command tag.
    fn takes_tag(&mut self, _binding: &mut Binding<'_>, _tag: Response<'_>) -> bool {
        false
    }

    /// The server has ended the client's exchange.
    fn takes_ready(&mut self, _binding: &mut Binding<'_>, _status: Status) -> bool {
        false
    }

    /// Takes an answer to [`Binding::ask`] or [`Binding::run_instead`].
    fn take_answer(&mut self, _binding: &mut Binding<'_>, _message: Response<'_>) {}

    /// The error for a repeat that has given other answers.
    fn divergence(&mut self, _relay: &mut Relay) -> Problem {
        rolled_back(DIVERGED)
    }
}

/// The driver that leaves all to the relay.
#[derive(Debug)]
pub struct Direct;

impl Driver for Direct {}
