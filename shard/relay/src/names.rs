//! The statements that a client has prepared, by its own names.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use synapse_shard_classify::{Cache, Lexing, Statement, Verdict};
use synapse_shard_oids::FIRST_USER_OID;

use crate::wire::{Field, FromClient, Problem, Request, Response, USER_TYPE, numbers, text};

/// The server ignores the rest of a name (`NAMEDATALEN`).
const NAME_BYTES_MAX: usize = 63;

/// The type `unknown`. As with 0, the server infers the type of such a parameter.
const UNKNOWN: u32 = 705;

/// Empty until the server has described the statement.
pub type Shape = Arc<OnceLock<Description>>;

/// The types of a statement's parameters and columns.
#[derive(Debug, Default, PartialEq, Eq)]
pub struct Description {
    pub(crate) digest: u64,
    /// The types of the parameters, by the numbers that the client knows.
    pub parameters: Box<[u32]>,
}

impl Description {
    /// The error for a statement that a server describes otherwise now.
    #[must_use]
    pub fn change_in(&self, parameters: Response<'_>, rows: Response<'_>) -> Option<Problem> {
        let digest = parameters.shape() ^ rows.shape();
        (digest | USER_TYPE != self.digest | USER_TYPE).then(|| changed_type("result"))
    }
}

/// The client would go by the old types. Drivers know this error by its routine, and prepare again.
pub(crate) fn changed_type(what: &str) -> Problem {
    Problem::new("0A000", format!("cached plan must not change {what} type"))
        .with(Field::Routine, "RevalidateCachedQuery")
}

/// A statement that a client has prepared.
#[derive(Clone, Debug)]
pub struct Named {
    /// The statement's text and its verdict.
    pub statement: Arc<Statement>,
    /// The statement's description.
    pub shape: Shape,
    /// Whether the client has asked for the description. It then decodes rows by what it was told.
    pub(crate) described: bool,
    /// Whether a server has got a `Bind` of it.
    pub(crate) was_bound: bool,
    /// Unless it is 0, no other `Parse` has this number, and so none shares the statement.
    pub(crate) own: u128,
}

impl Named {
    /// A statement that no server has seen.
    #[must_use]
    pub fn new(statement: Arc<Statement>) -> Self {
        Named {
            statement,
            shape: Arc::default(),
            described: false,
            was_bound: false,
            own: 0,
        }
    }

    /// The description by which the client will read the rows of its next `Bind`, unless it asks for a new one with that.
    #[must_use]
    pub fn trusted_shape(&self, following: &[u8]) -> Option<Shape> {
        let asks_again = following.first() == Some(&FromClient::Describe.into()) && !self.described;
        (!asks_again && self.shape.get().is_some()).then(|| Arc::clone(&self.shape))
    }

    /// Whether its rows are known to look the same on every node.
    pub(crate) fn has_common_types(&self) -> bool {
        self.shape.get().is_some_and(|shape| shape.digest & USER_TYPE == 0)
    }

    /// The statement's definition with the inferred parameter types made explicit; `None` if that changes nothing.
    /// PostgreSQL keeps these types when a table changes, and the client encodes its values by them. User-defined types
    /// are left out: they may no longer exist.
    pub(crate) fn typed(&self) -> Option<Vec<u8>> {
        let (sql, list) = text(&self.statement.definition);
        let given = || numbers(list).chain(std::iter::repeat(0));
        let fixed = |(&inferred, given)| match given {
            0 | UNKNOWN if inferred < FIRST_USER_OID => inferred,
            _ => given,
        };
        let types: Vec<u32> = self.shape.get()?.parameters.iter().zip(given()).map(fixed).collect();
        let mut typed = [sql, b"\0", &u16::try_from(types.len()).ok()?.to_be_bytes()].concat();
        typed.extend(types.iter().flat_map(|number| number.to_be_bytes()));
        types.iter().copied().ne(given().take(types.len())).then_some(typed)
    }
}

/// A client's prepared statements. Changes are made when the message is sent, and undone if the server skips it.
#[derive(Clone, Debug, Default)]
pub struct Names {
    unnamed: Option<Named>,
    named: HashMap<Box<[u8]>, Named>,
    undo: Vec<(Box<[u8]>, Option<Named>)>,
    /// How many changes can no longer be undone.
    settled: usize,
}

fn key(name: &[u8]) -> &[u8] {
    name.get(..NAME_BYTES_MAX).unwrap_or(name)
}

impl Names {
    /// The verdict on the statement that a message names.
    pub fn verdict(&mut self, message: Request<'_>, cache: &mut Cache, lexing: Lexing) -> Option<Arc<Verdict>> {
        let (first, rest) = text(message.body);
        match message.tag {
            FromClient::Query => Some(cache.verdict(first, lexing)),
            FromClient::Parse => Some(Arc::clone(&cache.statement(rest, lexing).verdict)),
            FromClient::Bind => Some(Arc::clone(&self.get(text(rest).0)?.statement.verdict)),
            _ => None,
        }
    }

    /// A `Query` ends the unnamed statement.
    pub fn drop_unnamed(&mut self) {
        self.set(b"", None);
    }

    /// The statement with this name.
    #[must_use]
    pub fn peek(&self, name: &[u8]) -> Option<&Named> {
        if name.is_empty() {
            self.unnamed.as_ref()
        } else {
            self.named.get(key(name))
        }
    }

    /// The statement with this name, to change it.
    pub fn get(&mut self, name: &[u8]) -> Option<&mut Named> {
        if name.is_empty() {
            self.unnamed.as_mut()
        } else {
            self.named.get_mut(key(name))
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.named.len()
    }

    pub(crate) fn unnamed_bytes(&self) -> usize {
        self.unnamed
            .as_ref()
            .map_or(0, |named| named.statement.definition.len())
    }

    pub(crate) fn set(&mut self, name: &[u8], named: Option<Named>) {
        let is_new = named.is_some();
        let before = self.replace(name, named);
        if is_new || before.is_some() {
            self.undo.push((name.into(), before));
        }
    }

    fn replace(&mut self, name: &[u8], named: Option<Named>) -> Option<Named> {
        match named {
            _ if name.is_empty() => std::mem::replace(&mut self.unnamed, named),
            Some(named) => self.named.insert(key(name).into(), named),
            None => self.named.remove(key(name)),
        }
    }

    pub(crate) fn clear(&mut self) {
        self.undo
            .extend(self.named.drain().map(|(name, named)| (name, Some(named))));
    }

    /// A point to go back to.
    pub(crate) fn mark(&self) -> usize {
        self.settled + self.undo.len()
    }

    /// Goes back to `mark`, or as far as it can.
    pub(crate) fn undo(&mut self, mark: usize) {
        while self.mark() > mark
            && let Some((name, before)) = self.undo.pop()
        {
            self.replace(&name, before);
        }
    }

    /// Nothing before `mark` will be undone.
    pub(crate) fn settle(&mut self, mark: usize) {
        let count = mark.saturating_sub(self.settled).min(self.undo.len());
        self.undo.drain(..count);
        self.settled += count;
    }
}
