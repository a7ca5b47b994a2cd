//! Statements of ours that a server connection keeps prepared. Parsing and planning one costs more than a read by key.
//!
//! A client can deallocate them, also by code. They count as gone after anything that may have done so, and are then prepared
//! again. So a wrong guess costs time, and no transaction.

use crate::backend::Answer;
use crate::own::OWN;
use crate::requests::{ALL_ROWS, NO_ARGUMENTS};
use crate::wire::{FromClient, put};
use crate::{Backend, Binding, Bound};

/// How the names of these statements begin.
pub(crate) const PREFIX: &str = "synapse_own_";
/// The list of a `Parse` with one parameter, of the type `integer`.
const ONE_INTEGER: &[u8] = &[0, 1, 0, 0, 0, 23];

/// The statements that one connection has had. They are few, because no text depends on a client's.
#[derive(Debug, Default)]
pub(crate) struct Kept(Vec<Statement>);

#[derive(Debug)]
struct Statement {
    sql: Box<str>,
    /// With its NUL.
    name: Box<[u8]>,
    /// Whether the server has it when it gets to the next message.
    is_prepared: bool,
}

impl Kept {
    /// The server may lack any of them.
    pub(crate) fn forget(&mut self) {
        for statement in &mut self.0 {
            statement.is_prepared = false;
        }
    }

    /// A message of the client replaces or closes the statement with this name.
    pub(crate) fn forget_name(&mut self, name: &[u8]) {
        if name.starts_with(PREFIX.as_bytes()) {
            self.forget();
        }
    }

    fn find(&mut self, sql: &str) -> &mut Statement {
        let known = self.0.iter().position(|statement| *statement.sql == *sql);
        let at = known.unwrap_or(self.0.len());
        self.0.extend(known.is_none().then(|| Statement {
            sql: sql.into(),
            name: format!("{PREFIX}{at}\0").into_bytes().into(),
            is_prepared: false,
        }));
        &mut self.0[at]
    }
}

/// Runs a statement, and prepares it first if need be. `argument` is the value of `$1`, if it has that.
pub(crate) fn run(binding: &mut Binding<'_>, sql: &str, argument: Option<i32>, answer: Answer) {
    let mut kept = std::mem::take(&mut binding.backend.kept);
    let Statement { name, is_prepared, .. } = kept.find(sql);
    if !std::mem::replace(is_prepared, true) {
        let types = argument.map_or(&[0; 2][..], |_| ONE_INTEGER);
        binding.send(FromClient::Close, &[b"S", name], Answer::Hidden);
        binding.send(FromClient::Parse, &[name, sql.as_bytes(), b"\0", types], Answer::Kept);
    }
    match argument {
        // One format, which is binary, and one value of four bytes.
        Some(value) => {
            let rest: [&[u8]; 5] = [
                OWN,
                name,
                &[0, 1, 0, 1, 0, 1, 0, 0, 0, 4],
                &value.to_be_bytes(),
                &[0; 2],
            ];
            binding.send(FromClient::Bind, &rest, Answer::Hidden);
        }
        None => binding.send(FromClient::Bind, &[OWN, name, NO_ARGUMENTS], Answer::Hidden),
    }
    binding.send(FromClient::Execute, &[OWN, ALL_ROWS], answer);
    binding.send(FromClient::Close, &[b"P", OWN], Answer::Hidden);
    binding.backend.kept = kept;
}

/// [`run`] in an internal exchange. The values are texts, and the server infers their types.
pub(crate) fn put_internal(backend: &mut Backend, sql: &str, values: &[String]) {
    let (Statement { name, is_prepared, .. }, outgoing) = (backend.kept.find(sql), &mut backend.outgoing);
    if !std::mem::replace(is_prepared, true) {
        put(outgoing, FromClient::Close, &[b"S", name]);
        put(outgoing, FromClient::Parse, &[name, sql.as_bytes(), &[0; 3]]);
    }
    let arguments = Bound::of("", &Vec::from_iter(values.iter().map(String::as_bytes))).rest;
    put(outgoing, FromClient::Bind, &[OWN, name, &arguments]);
    put(outgoing, FromClient::Execute, &[OWN, ALL_ROWS]);
    put(outgoing, FromClient::Close, &[b"P", OWN]);
}

/// The client is about to list the connection's statements, and shall not see ours.
pub(crate) fn close_all(binding: &mut Binding<'_>) {
    for Statement { name, .. } in std::mem::take(&mut binding.backend.kept).0 {
        binding.send(FromClient::Close, &[b"S", &name], Answer::Hidden);
    }
}
