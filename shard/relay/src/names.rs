//! The statements that a client has prepared, by its own names.

use std::collections::HashMap;
use std::sync::{Arc, OnceLock};

use synapse_shard_route::Statement;

use crate::wire::USER_TYPE;

/// The server ignores the rest of a name (`NAMEDATALEN`).
const NAME_BYTES_MAX: usize = 63;

/// A digest of the types of a statement's parameters and columns. Empty until the server has described them.
pub(crate) type Shape = Arc<OnceLock<u64>>;

#[derive(Clone, Debug)]
pub(crate) struct Named {
    pub(crate) statement: Arc<Statement>,
    pub(crate) shape: Shape,
    /// Whether the client has asked for the description. It then decodes rows by what it was told.
    pub(crate) described: bool,
}

impl Named {
    /// Whether its rows are known to look the same on every node.
    pub(crate) fn has_common_types(&self) -> bool {
        self.shape.get().is_some_and(|shape| shape & USER_TYPE == 0)
    }
}

/// Changes are made when the message is sent, and undone if the server skips it.
#[derive(Clone, Debug, Default)]
pub(crate) struct Names {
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
    pub(crate) fn get(&mut self, name: &[u8]) -> Option<&mut Named> {
        if name.is_empty() {
            self.unnamed.as_mut()
        } else {
            self.named.get_mut(key(name))
        }
    }

    pub(crate) fn count(&self) -> usize {
        self.named.len()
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
