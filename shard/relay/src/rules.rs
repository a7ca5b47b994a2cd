//! A rule can answer a write with rows. The server sends those in the simple protocol only.
//!
//! A `Query` that writes runs in the extended protocol, to get its commit id first. The catalogue names the tables for
//! which it must not. Where that may lack a rule, the server is asked.

use std::sync::Arc;

use synapse_shard_classify::{ANSWERING_RULE, Effect, SessionEffect, Verdict};

use crate::backend::InternalQuery;
use crate::state::Status;
use crate::wire::{Field, FromServer, Response};
use crate::{Binding, Problem, Stalled};

/// What the server has said of such rules, in this transaction.
#[derive(Debug, Default)]
pub(crate) enum AnsweringRules {
    #[default]
    NotAsked,
    None,
    Possible,
    /// The client's cancel request, or its timeout, has hit the question.
    Cancelled(Box<Problem>),
}

/// Takes a row or an error in answer to the question.
pub(crate) fn take_answer(binding: &mut Binding<'_>, message: Response<'_>) {
    binding.backend.may_have_own_rule = true;
    binding.relay.transaction.rules = match message.tag == FromServer::Error && message.field(Field::Code) == b"57014" {
        true => AnsweringRules::Cancelled(Box::new(Problem::whole(message))),
        false => AnsweringRules::Possible,
    };
}

/// The verdict by which a `Query` runs.
pub(crate) fn verdict_of_query(binding: &mut Binding<'_>, mut verdict: Arc<Verdict>) -> Result<Arc<Verdict>, Stalled> {
    let exchange = &binding.relay.exchange;
    if verdict.effect != Effect::Write || exchange.block != Status::Idle {
        return Ok(verdict);
    }
    let may_be_new = verdict.session_effects.contains(&SessionEffect::NewCode)
        || binding.backend.may_have_own_rule && binding.backend.is_pinned();
    match &binding.relay.transaction.rules {
        AnsweringRules::None => {}
        AnsweringRules::NotAsked if !may_be_new => {}
        AnsweringRules::Cancelled(problem) => {
            let problem = Problem::clone(problem);
            binding.refuse_statement(problem)?;
        }
        // The question would commit what came before.
        AnsweringRules::NotAsked if exchange.is_outside_transaction() => {
            binding.drain()?;
            (binding.relay.transaction.rules, binding.backend.may_have_own_rule) = (AnsweringRules::None, false);
            let sql = format!("SELECT FROM pg_catalog.pg_rewrite r WHERE {ANSWERING_RULE} LIMIT 1");
            binding.backend.internal_query(InternalQuery::Rules, &sql);
            return Err(Stalled);
        }
        AnsweringRules::NotAsked | AnsweringRules::Possible => {
            let verdict = Arc::make_mut(&mut verdict);
            (verdict.effect, verdict.commits_rows) = (Effect::Utility, true);
        }
    }
    Ok(verdict)
}
