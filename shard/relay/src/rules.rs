//! A rule can answer a write with rows. The server sends those in the simple protocol only.
//!
//! A `Query` that writes runs in the extended protocol, to get its commit id first. The catalogue names the tables for
//! which it must not. Where that may lack a rule, the server is asked.

use std::sync::Arc;

use synapse_shard_classify::{ANSWERING_RULE, Effect, SessionEffect, Verdict};

use crate::backend::InternalQuery;
use crate::state::Status;
use crate::{Binding, Stalled};

/// What the server has said of such rules, in this transaction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum AnsweringRules {
    #[default]
    NotAsked,
    None,
    Possible,
}

/// The verdict by which a `Query` runs.
pub(crate) fn verdict_of_query(binding: &mut Binding<'_>, mut verdict: Arc<Verdict>) -> Result<Arc<Verdict>, Stalled> {
    let exchange = &binding.relay.exchange;
    let may_be_new = verdict.session_effects.contains(&SessionEffect::NewCode);
    if verdict.effect != Effect::Write || exchange.block != Status::Idle || !may_be_new {
        return Ok(verdict);
    }
    match binding.relay.transaction.rules {
        AnsweringRules::None => {}
        // The question would commit what came before.
        AnsweringRules::NotAsked if exchange.is_outside_transaction() => {
            binding.drain()?;
            binding.relay.transaction.rules = AnsweringRules::None;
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
