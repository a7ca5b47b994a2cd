//! The numbers of types in the messages of a session that has moved to another node.

use std::borrow::Cow;

use synapse_shard_classify::{SessionEffect, Verdict};
use synapse_shard_oids::{Cell, Format, Translator, Way, may_differ};

use crate::backend::Answer;
use crate::bound::Arguments;
use crate::own::OWN;
use crate::wire::{FromClient, FromServer, Response, formats, numbers, text, values};
use crate::{Binding, Relay, Stalled};

/// What a session knows of types.
#[derive(Debug, Default)]
pub(crate) struct Numbers {
    /// Whether the client may have learnt what a number means.
    pub(crate) are_known: bool,
    translating: Option<Box<Translating>>,
}

#[derive(Debug)]
struct Translating {
    translator: Translator,
    /// Of the rows that come now. Empty if they pass as they are.
    columns: Vec<Cell>,
}

/// Whose rows a description is of.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Rows {
    #[default]
    Data,
    /// They say which types there are.
    Catalog,
}

impl Rows {
    pub(crate) fn of(session_effects: &[SessionEffect]) -> Self {
        if session_effects.contains(&SessionEffect::LooksUpTypes) {
            Rows::Catalog
        } else {
            Rows::Data
        }
    }
}

impl Relay {
    /// Whether the client would notice a node with other numbers for its types.
    #[must_use]
    pub fn knows_types(&self) -> bool {
        self.numbers.are_known
    }

    /// What it uses in this turn.
    #[must_use]
    pub fn translator(&self) -> Option<&Translator> {
        let translating = self
            .numbers
            .translating
            .as_ref()
            .filter(|_| !self.transaction.is_on_replica);
        translating.map(|translating| &translating.translator)
    }

    /// Says how the numbers of the next server differ from the client's.
    pub fn translate_with(&mut self, translator: Option<Translator>) {
        self.numbers.translating = translator.map(|translator| {
            let columns = Vec::new();
            Box::new(Translating { translator, columns })
        });
    }

    /// Whether rows have to be read.
    pub(crate) fn translates_rows(&self) -> bool {
        self.numbers
            .translating
            .as_ref()
            .is_some_and(|translating| !translating.columns.is_empty())
    }

    /// Notes the description of the rows that come next, or that there are none.
    pub(crate) fn expect_rows(&mut self, description: Response<'_>, rows: Rows) {
        let Some(Translating { translator, columns }) = self.numbers.translating.as_deref_mut() else {
            return;
        };
        let cell = |(_, number, form): (_, u32, &[u8])| match rows {
            Rows::Data => translator.cell(number, format(form)),
            Rows::Catalog => translator.catalog_cell(number, format(form)),
        };
        *columns = description.columns().map(cell).collect();
        if self.transaction.is_on_replica || columns.iter().all(|cell| *cell == Cell::Plain) {
            columns.clear();
        }
    }

    /// The body of an answer with the client's numbers, unless it has them.
    #[inline]
    pub(crate) fn for_client(&self, message: Response<'_>) -> Option<Vec<u8>> {
        let Translating { translator, columns } = self.numbers.translating.as_deref()?;
        match message.tag {
            _ if self.transaction.is_on_replica => None,
            FromServer::DataRow if !columns.is_empty() => {
                translate(translator, columns, message.body, Way::ToClient).into()
            }
            FromServer::ParameterDescription => with_list(translator, message.body, 0, Way::ToClient).into(),
            FromServer::RowDescription => {
                let (mut body, mut end) = (message.body.to_vec(), 2);
                for (name, ..) in message.columns() {
                    // A terminator, the table and the column come before the type. Size, modifier and format follow.
                    end += name.len() + 19;
                    body[..end - 8]
                        .last_chunk_mut()
                        .map(|number| translator.number(number, Way::ToClient));
                }
                body.into()
            }
            _ => None,
        }
    }

    /// The body of an answer, with the numbers that the client knows.
    #[must_use]
    pub fn translated(&self, message: Response<'_>) -> Vec<u8> {
        self.for_client(message).unwrap_or_else(|| message.body.to_vec())
    }

    /// The body of a `RowDescription` of an internal exchange that the client will get.
    pub fn describe_to_client(&mut self, description: Response<'_>) -> Vec<u8> {
        self.numbers.are_known |= description.has_user_type();
        self.translated(description)
    }

    /// The types in a `ParameterDescription` of an internal exchange, by the numbers that the client knows from now on.
    pub fn hear_parameters(&mut self, description: Response<'_>) -> Vec<u32> {
        self.numbers.are_known |= numbers(description.body).any(may_differ);
        numbers(&self.translated(description)).collect()
    }

    /// A `RowDescription` of an internal exchange says how its next rows are translated.
    pub fn hear_columns(&mut self, description: Response<'_>) {
        self.exchange.again |= self.transaction.is_on_replica && description.has_user_type();
        self.expect_rows(description, Rows::Data);
    }

    /// The rest of a `Parse`, with the node's numbers.
    pub(crate) fn for_node<'a>(&self, definition: &'a [u8]) -> Cow<'a, [u8]> {
        self.translator().map_or(definition.into(), |translator| {
            let list = definition.len() - text(definition).1.len();
            with_list(translator, definition, list, Way::ToNode).into()
        })
    }
}

/// The rest of a `Bind`, with the node's numbers. If one may be in it, the server is asked for the types of the parameters first.
pub(crate) fn arguments<'a>(
    binding: &mut Binding<'_>,
    statement: &[u8],
    verdict: Option<&Verdict>,
    arguments: &'a [u8],
) -> Result<Cow<'a, [u8]>, Stalled> {
    let (Some(translator), Some((codes, rest))) = (binding.relay.translator().cloned(), formats(arguments)) else {
        return Ok(arguments.into());
    };
    let format_of = |at: usize| {
        codes
            .get(at)
            .or(codes.first())
            .map_or(Format::Text, |code| format(code))
    };
    let names_a_type =
        |at| verdict.is_some_and(|verdict| verdict.session_effects.contains(&SessionEffect::TypeByParameter(at)));
    let may_change = |(at, value): (usize, Option<&[u8]>)| {
        names_a_type(at) || format_of(at) == Format::Binary && value.is_some_and(|value| translator.may_change(value))
    };
    if !values(rest).enumerate().any(may_change) {
        return Ok(arguments.into());
    }
    let Some(types) = binding.relay.exchange.parameters.take() else {
        binding.send(FromClient::Describe, &[b"S", statement, b"\0"], Answer::Parameters);
        binding.relay.exchange.parameters = Some(Vec::new());
        binding.backend.flush();
        return Err(Stalled);
    };
    let cell = |(at, number)| {
        if names_a_type(at) {
            Translator::type_cell(number, format_of(at))
        } else {
            translator.cell(number, format_of(at))
        }
    };
    let cells: Vec<Cell> = types.into_iter().enumerate().map(cell).collect();
    let head = &arguments[..arguments.len() - rest.len()];
    Ok([head, &translate(&translator, &cells, rest, Way::ToNode)]
        .concat()
        .into())
}

/// The rest of the `Bind` of a statement of ours, which declares the types of all its parameters.
pub(crate) fn known_arguments<'a>(binding: &mut Binding<'_>, statement: &Arguments<'a>) -> Cow<'a, [u8]> {
    let list = [b"\0", &statement.type_list()[..]].concat();
    binding.relay.exchange.parameters = Some(numbers(&binding.relay.for_node(&list)[1..]).collect());
    let rest = arguments(binding, OWN, None, statement.bound);
    binding.relay.exchange.parameters = None;
    rest.unwrap_or_else(|Stalled| unreachable!("the types are known"))
}

/// Notes the types of the parameters that [`arguments`] has asked for.
pub(crate) fn note_parameters(binding: &mut Binding<'_>, description: Response<'_>) {
    binding.relay.exchange.parameters = Some(numbers(description.body).collect());
}

/// By the code at the end of these bytes.
fn format(bytes: &[u8]) -> Format {
    if bytes.ends_with(&[1]) {
        Format::Binary
    } else {
        Format::Text
    }
}

/// Translates the numbers after the count at `at`.
fn with_list(translator: &Translator, bytes: &[u8], at: usize, way: Way) -> Vec<u8> {
    let mut bytes = bytes.to_vec();
    for number in bytes.get_mut(at + 2..).unwrap_or_default().as_chunks_mut().0 {
        translator.number(number, way);
    }
    bytes
}

/// Translates the values after a count. What follows them stays.
fn translate(translator: &Translator, cells: &[Cell], bytes: &[u8], way: Way) -> Vec<u8> {
    let mut done = bytes.len().min(2);
    let mut out = bytes[..done].to_vec();
    for (value, cell) in values(bytes).zip(cells) {
        let start = out.len();
        out.extend_from_slice(&bytes[done..done + 4]);
        done += 4;
        if let Some(value) = value {
            translator.value(*cell, value, way, &mut out);
            let length = u32::try_from(out.len() - start - 4).expect("messages are bounded");
            out[start..start + 4].copy_from_slice(&length.to_be_bytes());
            done += value.len();
        }
    }
    out.extend_from_slice(&bytes[done..]);
    out
}
