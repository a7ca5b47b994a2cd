//! Statements of ours within the text of a client's `Query`. No message can come before a `Query` in its transaction.

use crate::Bound;
use crate::wire::{Field, FromServer, Response, text};

/// A `SELECT` that has to run before a client's statement, in its transaction. The client sees only its errors.
#[derive(Debug)]
pub enum Guard<'a> {
    /// One that each connection prepares once. A `Query` follows it in the extended form, so that must be a lone statement
    /// without parameters.
    ///
    /// SQL's `EXECUTE` could run it within the text. But that takes its snapshot before it locks the statement's tables.
    Prepared {
        /// With the parameter `$1`, an `integer`.
        sql: &'static str,
        /// The value of that.
        argument: i32,
    },
    /// One that the server parses each time.
    Text {
        /// Its first column has the name [`Guard::COLUMN`].
        sql: String,
        /// The offsets in the text of a `Query` at which it runs.
        places: &'a [usize],
    },
    /// The driver has sent it. A `Query` follows as for [`Guard::Prepared`].
    Sent {
        /// One more, which runs when the statement is bound.
        behind: Option<&'a Bound>,
    },
}

impl Guard<'_> {
    /// The name of the column by which its answer is known among those of a `Query`.
    pub const COLUMN: &'static str = "synapse: the route";
}

/// The guards within the `Query` under way.
#[derive(Clone, Debug, Default)]
pub(crate) struct Spliced {
    /// Where they begin in the client's text, in characters.
    places: Vec<usize>,
    length: usize,
    is_answering: bool,
    /// Whether nothing of the exchange had committed before.
    pub(crate) is_first: bool,
}

impl Spliced {
    /// Returns the text with its guards too.
    pub(crate) fn new(sql: &[u8], guard: String, places: &[usize], is_first: bool) -> (Self, Vec<u8>) {
        let (statement, mut text, mut done) = (guard + ";", Vec::new(), 0);
        for place in places {
            text.extend([&sql[done..*place], statement.as_bytes()].concat());
            done = *place;
        }
        text.extend(&sql[done..]);
        let characters = |place: &usize| String::from_utf8_lossy(&sql[..*place]).chars().count();
        let spliced = Spliced {
            places: places.iter().map(characters).collect(),
            length: statement.len(),
            is_answering: false,
            is_first,
        };
        (spliced, text)
    }

    /// Whether a message answers a guard.
    pub(crate) fn hides(&mut self, message: Response<'_>) -> bool {
        match message.tag {
            FromServer::RowDescription => {
                self.is_answering = text(message.body.get(2..).unwrap_or_default()).0 == Guard::COLUMN.as_bytes();
                self.is_answering
            }
            FromServer::DataRow => self.is_answering,
            FromServer::CommandComplete => std::mem::take(&mut self.is_answering),
            _ => false,
        }
    }

    pub(crate) fn is_answering(&self) -> bool {
        self.is_answering
    }

    /// The position in the text without its guards.
    pub(crate) fn position_for_client(&self, position: usize) -> usize {
        let back = |position: usize, place: &usize| match position > *place {
            true => position.saturating_sub(self.length).max(place + 1),
            false => position,
        };
        self.places.iter().fold(position, back)
    }
}

/// The body of an error or a notice, with another position or none.
pub(crate) fn with_position(message: Response<'_>, moved: impl Fn(usize) -> Option<usize>) -> Vec<u8> {
    let field = |field: &[u8]| match field.strip_prefix(&[Field::Position.into()]) {
        Some(digits) => {
            let position = moved(String::from_utf8_lossy(digits).parse().unwrap_or_default())?;
            Some([&field[..1], position.to_string().as_bytes()].concat())
        }
        None => Some(field.to_vec()),
    };
    Vec::from_iter(message.body.split(|byte| *byte == 0).filter_map(field)).join(&0)
}
