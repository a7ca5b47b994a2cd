//! Runs the statements of a [`Script`] in the place of a client's message, as a pipeline of the extended protocol.
//!
//! The messages take its place in the record, so a repeat sends them again. A [`Mark`] before each statement says what the client
//! gets of its answers.

use synapse_shard_sql::{Script, StepRole, StepTag};

use crate::requests::{ALL_ROWS, NO_ARGUMENTS};
use crate::spliced::with_position;
use crate::state::SimpleQuery;
use crate::wire::{Field, FromClient, FromServer, Request, Response, data_row, put};
use crate::{Binding, Problem, Relay, Sent, Stalled};

/// A mark is a `Close` of this kind, which no server knows.
const MARK: u8 = b'#';
const TAGS: [StepTag; 5] = [
    StepTag::Own,
    StepTag::Hidden,
    StepTag::Do,
    StepTag::Select,
    StepTag::Caught,
];
const ROLES: [StepRole; 4] = [StepRole::Inside, StepRole::Begins, StepRole::Commits, StepRole::Ends];
/// The statement and the portal of a script for an `Execute`. The client may still need its unnamed ones.
const NAME: &[u8] = b"synapse_script\0";

/// What stands before a statement of a script, or behind the last one.
#[derive(Clone, Copy, Debug)]
pub struct Mark(Option<Step>);

#[derive(Clone, Copy, Debug)]
struct Step {
    tag: StepTag,
    role: StepRole,
    start: Option<u32>,
    /// A server sends the last tag of a `Query` only after its commit.
    holds_tag: bool,
}

/// Makes the answers to a statement of a script those that the client expects.
#[derive(Debug)]
pub(crate) struct Filter {
    step: Step,
    /// Whether it is a `BEGIN` within a block that the driver has opened.
    hides_warning: bool,
    held: Option<Vec<u8>>,
    /// How many columns a step with [`StepTag::Caught`] returns.
    columns: u16,
}

impl Mark {
    /// `None` for any other message.
    #[must_use]
    pub fn of(message: Request<'_>) -> Option<Self> {
        let fields = message.body.strip_prefix(&[MARK]);
        match fields.filter(|_| message.tag == FromClient::Close)? {
            [] => Some(Mark(None)),
            [tag, role, holds_tag, start @ ..] => Some(Mark(Some(Step {
                tag: *TAGS.get(usize::from(*tag))?,
                role: *ROLES.get(usize::from(*role))?,
                start: start.first_chunk().copied().map(u32::from_be_bytes),
                holds_tag: *holds_tag != 0,
            }))),
            _ => None,
        }
    }

    /// Whether the statement behind it has to run within a transaction block.
    #[must_use]
    pub fn needs_block(self) -> bool {
        self.0.is_some_and(|step| step.role == StepRole::Inside)
    }
}

/// Whether the message at the cursor belongs to a script.
#[must_use]
pub fn is_running(relay: &Relay) -> bool {
    relay.output.filter.is_some()
}

/// Puts a script in the place of the message at the cursor: a `Query`, or the `Execute` of this portal.
pub fn run(relay: &mut Relay, script: &Script, portal: Option<&[u8]>) -> Stalled {
    let (mut messages, name) = (Vec::new(), portal.map_or(&b"\0"[..], |_| NAME));
    let out = &mut messages;
    for (at, step) in script.steps.iter().enumerate() {
        let holds_tag = portal.is_none() && at + 1 == script.steps.len();
        let start = step.start.and_then(|start| u32::try_from(start).ok());
        let start = Vec::from_iter(start.into_iter().flat_map(u32::to_be_bytes));
        let fields = [MARK, step.tag as u8, step.role as u8, holds_tag.into()];
        put(out, FromClient::Close, &[&fields, &start]);
        if let Some(portal) = portal {
            put(out, FromClient::Close, &[b"P", portal, b"\0"]);
            put(out, FromClient::Close, &[b"S", name]);
        }
        put(out, FromClient::Parse, &[name, step.sql.as_bytes(), &[0; 3]]);
        put(out, FromClient::Bind, &[name, name, NO_ARGUMENTS]);
        put(out, FromClient::Describe, &[b"P", name]);
        put(out, FromClient::Execute, &[name, ALL_ROWS]);
        // An open portal would keep its tables in use.
        if step.role == StepRole::Inside {
            put(out, FromClient::Close, &[b"P", name]);
        }
    }
    match portal {
        None => put(out, FromClient::Sync, &[]),
        Some(_) => {
            put(out, FromClient::Close, &[b"S", name]);
            put(out, FromClient::Close, &[&[MARK]]);
        }
    }
    (relay.replacement, relay.exchange.query) = (Some(messages), SimpleQuery::NotBegun);
    Stalled
}

/// Takes the mark at the cursor, once the statement before it has its answers.
pub fn pass_mark(binding: &mut Binding<'_>, Mark(step): Mark) -> Sent {
    binding.drain()?;
    let relay = &mut *binding.relay;
    relay.output.filter = None;
    if relay.exchange.is_implicit && step.is_some_and(|step| matches!(step.role, StepRole::Commits | StepRole::Ends)) {
        relay.warn(&Problem::new("25P01", "there is no transaction in progress"));
    }
    relay.output.filter = step.map(|step| Filter {
        step,
        hides_warning: step.role == StepRole::Begins && relay.exchange.is_implicit,
        held: None,
        columns: 0,
    });
    Ok(())
}

impl Filter {
    /// Calls `show` with what the client gets for a message. `None` when the script is over.
    pub(crate) fn pass(mut self, message: Response<'_>, mut show: impl FnMut(FromServer, &[u8])) -> Option<Self> {
        let start = self.step.start.and_then(|start| usize::try_from(start).ok());
        match message.tag {
            FromServer::ParseComplete | FromServer::BindComplete | FromServer::CloseComplete | FromServer::NoData => {}
            FromServer::RowDescription if self.step.tag == StepTag::Caught => {
                self.columns = message.body.first_chunk().copied().map_or(0, u16::from_be_bytes);
                show(message.tag, message.body);
            }
            FromServer::RowDescription if self.step.tag != StepTag::Own => {}
            FromServer::Notice if self.hides_warning && message.field(Field::Code) == b"25001" => {}
            FromServer::Notice | FromServer::Error => {
                self.held.take_if(|_| message.tag == FromServer::Error);
                show(message.tag, &with_position(message, |own| Some(start? + own)));
            }
            FromServer::CommandComplete => {
                if self.step.tag == StepTag::Caught && message.count() == 0 {
                    show(FromServer::DataRow, &row_of_duplicate(self.columns));
                }
                self.held = match self.step.tag {
                    StepTag::Caught => Some(b"SELECT 1\0".to_vec()),
                    StepTag::Own => Some(message.body.to_vec()),
                    StepTag::Hidden => None,
                    StepTag::Do => Some(b"DO\0".to_vec()),
                    StepTag::Select => Some(format!("SELECT {}\0", message.count()).into_bytes()),
                };
                if let Some(tag) = self.held.take_if(|_| !self.step.holds_tag) {
                    show(message.tag, &tag);
                }
            }
            FromServer::ReadyForQuery => {
                self.held.iter().for_each(|tag| show(FromServer::CommandComplete, tag));
                show(message.tag, message.body);
                return None;
            }
            _ => show(message.tag, message.body),
        }
        Some(self)
    }
}

/// NULLs, and in the last column what stands for the detail of the error.
fn row_of_duplicate(columns: u16) -> Vec<u8> {
    let (nulls, last) = (
        [0xff; 4].repeat(columns.saturating_sub(1).into()),
        data_row(&["Key already exists.".to_owned()]),
    );
    [&columns.to_be_bytes()[..], &nulls, &last[2..]].concat()
}
