//! Finds the cell in which a transaction begins, before the session has a connection.

use synapse_shard_classify::{Cache, LongText, Verdict};
use synapse_shard_map::{Found, Needs, ShardSet};
use synapse_shard_relay::wire::{FromClient, Request, text};
use synapse_shard_relay::{Arguments, Named, Relay};
use synapse_shard_router::Demand;

use crate::decide::values_of;
use crate::dispatcher::Dispatcher;
use crate::one_cell::reads_last_value;
use crate::{locate, near};

/// The session is about to get a connection. Its first statement with a key says in which cell.
pub(crate) fn choose(state: &mut Dispatcher, relay: &Relay, cache: &mut Cache) {
    if state.routing().needs.is_empty() {
        let mut shuns_near = false;
        state.routing().needs = first_needs(state, relay, cache, &mut shuns_near).unwrap_or_default();
        state.routing().shuns_near |= shuns_near;
    }
}

fn first_needs(state: &Dispatcher, relay: &Relay, cache: &mut Cache, shuns_near: &mut bool) -> Option<Needs> {
    let mut needs_of = |verdict: &Verdict, arguments: Arguments<'_>| {
        let is_located = || verdict.route.as_ref().is_some_and(|route| route.located.is_some());
        *shuns_near |= state.near.is_some() && !near::is_alike(verdict, arguments.sql) && !is_located();
        // An outdated route names `main`, which may be away. The turn waits for the catalogue wherever it begins.
        let route = verdict.route.as_ref().filter(|route| !route.is_outdated)?;
        let guess = route
            .located
            .as_ref()
            .and_then(|located| locate::guess(state, relay, located, &arguments));
        let needs =
            guess.unwrap_or_else(|| Demand::of(route, &values_of(relay, &arguments), state.path.needs(route)).needs);
        Some(match reads_last_value(verdict) && needs.is_empty() {
            true => state.drawn_with.as_deref().copied().unwrap_or_default(),
            false => needs,
        })
    };
    let mut parsed = Vec::new();
    for (at, message) in Request::all(relay.messages().1).enumerate() {
        let (first, rest) = text(message.body);
        let needs = match message.tag {
            FromClient::Query | FromClient::Parse if at > 0 && message.size() > LongText::BYTES_MIN => return None,
            FromClient::Query => needs_of(&cache.verdict(first, relay.lexing), Arguments::of_query(first))?,
            FromClient::Parse => {
                parsed.push((first, Named::new(cache.statement(rest, relay.lexing))));
                continue;
            }
            FromClient::Bind => {
                let (name, bound) = text(rest);
                let new = parsed
                    .iter()
                    .rev()
                    .find(|(parsed, _)| *parsed == name)
                    .map(|(_, named)| named);
                let mut named = new.or_else(|| relay.names.peek(name))?.clone();
                cache.refresh(&mut named.statement, relay.lexing);
                needs_of(&named.statement.verdict, Arguments::of_bind(&named, bound))?
            }
            FromClient::Sync => return None,
            _ => continue,
        };
        if !needs.is_empty() || message.tag == FromClient::Query {
            let is_possible = needs.shards != ShardSet::ALL && !matches!(state.find(needs), Found::Several(..));
            return is_possible.then_some(needs);
        }
    }
    None
}
