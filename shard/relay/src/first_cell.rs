//! Finds the cell in which a transaction begins, before the session has a connection.

use synapse_shard_classify::{Cache, LongText, Verdict};
use synapse_shard_map::{Found, Needs, ShardSet};

use crate::keys::Arguments;
use crate::names::Named;
use crate::routing::{Stage, reads_last_value};
use crate::state::Status;
use crate::wire::{FromClient, FromServer, Request, text};
use crate::{Pooling, Relay};

impl Relay {
    /// Answers a lone `BEGIN`, because only the next statement says where the transaction belongs.
    pub(crate) fn defers_begin(&mut self, cache: &mut Cache) -> bool {
        let is_new = self.is_idle() && self.cursor == 0 && self.transaction.routing.is_none();
        if self.map.is_none() || !is_new || self.pooling == Pooling::Statement || !self.complete_lone_begin(cache) {
            return false;
        }
        self.status = Status::InBlock;
        self.output.push(FromServer::ReadyForQuery, &[self.status as u8]);
        self.output.release();
        self.routing().stage = Stage::Deferred;
        true
    }

    /// The session is about to get a connection. Its first statement with a key says in which cell.
    pub(crate) fn choose_cell(&mut self, cache: &mut Cache) {
        if self.map.is_none() {
            return;
        }
        if self.routing().needs.is_empty() {
            self.routing().needs = self.first_needs(cache).unwrap_or_default();
        }
        if self.routing().stage == Stage::Deferred {
            self.routing().stage = Stage::Open;
            self.begin_again();
        }
    }

    fn first_needs(&mut self, cache: &mut Cache) -> Option<Needs> {
        let (map, is_utf8, mut parsed) = (self.map.as_ref()?, self.is_utf8(), Vec::new());
        let (drawn_with, path) = (self.drawn_with.as_deref().copied().unwrap_or_default(), self.path);
        for (at, message) in Request::all(&self.input[self.cursor..]).enumerate() {
            let (first, rest) = text(message.body);
            let of = |verdict: &Verdict, arguments: Arguments<'_>| {
                // An outdated route names `main`, which may be away. The turn waits for the catalogue wherever it begins.
                let route = verdict.route.as_ref().filter(|it| !it.is_outdated);
                let needs = route.map(|it| arguments.needs(it, is_utf8).0 | path.needs(it))?;
                Some(if reads_last_value(verdict) && needs.is_empty() {
                    drawn_with
                } else {
                    needs
                })
            };
            let needs = match message.tag {
                FromClient::Query | FromClient::Parse if at > 0 && message.size() > LongText::BYTES_MIN => return None,
                FromClient::Query => of(&cache.verdict(first, self.lexing), Arguments::of_query(first))?,
                FromClient::Parse => {
                    parsed.push((first, Named::new(cache.statement(rest, self.lexing))));
                    continue;
                }
                FromClient::Bind => {
                    let (name, bound) = text(rest);
                    let new = parsed.iter_mut().rev().find(|(it, _)| *it == name).map(|(_, it)| it);
                    let named = new.or_else(|| self.names.get(name))?;
                    cache.refresh(&mut named.statement, self.lexing);
                    of(&named.statement.verdict, Arguments::of_bind(named, bound))?
                }
                FromClient::Sync => return None,
                _ => continue,
            };
            if !needs.is_empty() || message.tag == FromClient::Query {
                let is_possible = needs.shards != ShardSet::ALL && !matches!(map.find(needs), Found::Several(..));
                return is_possible.then_some(needs);
            }
        }
        None
    }
}
