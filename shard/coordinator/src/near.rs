//! Lets a cell that is nearer than `main` run what has the same answer in each cell: `SET`, `SELECT 1` and the like.
//!
//! The catalogue, the numbers of objects and the newest reference rows are not the same in each. So at its first other statement
//! that names no shard, the transaction begins again where it would have begun without regions.

use synapse_shard_classify::{Effect, SessionEffect, Verdict};
use synapse_shard_map::Found;
use synapse_shard_relay::{Arguments, Sent};
use synapse_shard_router::Demand;
use synapse_shard_sql::{Route, Token, TokenKind};

use crate::decide::values_of;
use crate::dispatcher::Turn;

/// The statements that begin with these words change only their session or their transaction.
const COMMANDS: &str = "abort begin commit deallocate discard end release reset rollback savepoint set start";
/// A `SELECT` may have these words, besides constants, parameters and the names of its columns.
const WORDS: &str = "as false null pg_catalog set_config synapse text true";
/// And these, with their schema. Each cell has the homes.
const QUALIFIED: &str = "new_key new_uuid";

/// Whether a text does the same in each cell. The answer may be a wrong no.
pub(crate) fn is_alike(verdict: &Verdict, sql: &[u8]) -> bool {
    let stays = [
        SessionEffect::Pins,
        SessionEffect::PinsForGood,
        SessionEffect::SharesSnapshot,
    ];
    verdict.effect != Effect::Unknown
        && verdict
            .route
            .as_ref()
            .is_some_and(|route| route.main.is_none() && !route.seed.sets)
        && !verdict.session_effects.iter().any(|effect| stays.contains(effect))
        && names_nothing(sql)
}

fn names_nothing(mut sql: &[u8]) -> bool {
    let is_among = |words: &str, text: &[u8]| words.split(' ').any(|it| text.eq_ignore_ascii_case(it.as_bytes()));
    let (mut first, mut last) = (None, &b""[..]);
    while let Some(token) = Token::first(sql) {
        let text;
        (text, sql) = sql.split_at(token.length);
        let is_allowed = match (token.kind, first) {
            (TokenKind::Space | TokenKind::Comment, _) => continue,
            // Where a string with a backslash ends depends on a setting.
            (TokenKind::String, _) if text.contains(&b'\\') => false,
            (TokenKind::Sign, _) if text == b";" => true,
            (_, None) => is_among(COMMANDS, text) || is_among("select", text),
            (_, Some(first)) if is_among(COMMANDS, first) => true,
            (TokenKind::Word | TokenKind::QuotedName, _) => {
                is_among(WORDS, text)
                    || last == b"." && is_among(QUALIFIED, text)
                    || text.iter().all(u8::is_ascii_digit)
                    || is_among("as", last)
            }
            (TokenKind::Sign, _) => b"(),.:".contains(&text[0]),
            (TokenKind::String | TokenKind::EscapeString | TokenKind::DollarString | TokenKind::Parameter, _) => true,
        };
        if !is_allowed {
            return false;
        }
        (first, last) = (first.or(Some(text)).filter(|_| text != b";"), text);
    }
    true
}

/// Comes before a statement is placed, while the session is in a cell only because that is near.
pub(crate) fn leave(turn: &mut Turn<'_>, route: &Route, arguments: &Arguments<'_>, verdict: Option<&Verdict>) -> Sent {
    if verdict.is_some_and(|verdict| is_alike(verdict, arguments.sql)) {
        return Ok(());
    }
    let values = values_of(turn.binding.relay, arguments);
    let needs = Demand::of(route, &values, turn.state.path.needs(route)).needs;
    let finds_its_cell = match turn.state.find(needs) {
        Found::Cell(cell) => !needs.is_empty() && !cell.is_main(),
        Found::Several(..) => route.located.is_some(),
        Found::Unknown => true,
    };
    if finds_its_cell || turn.state.first_branch().is_some() || !turn.binding.can_start_over() {
        turn.state.is_near = false;
        return Ok(());
    }
    turn.binding.drain()?;
    turn.routing().shuns_near = true;
    Err(turn.binding.move_elsewhere())
}

#[cfg(test)]
mod tests;
