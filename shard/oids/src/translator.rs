//! Finds the numbers in values. What is malformed stays as it is, for its receiver to refuse.

use std::sync::Arc;

use crate::{Form, Renumbering, Types, Way};

/// Values are not followed deeper. A client could nest them until the stack ends.
const DEPTH_MAX: u32 = 100;
/// A longer value is not searched for numbers: to ask for its type costs less.
const SEARCHED_BYTES_MAX: usize = 1 << 10;
const OID: u32 = 26;
const OID_ARRAY: u32 = 1_028;
const REGTYPE: u32 = 2_206;
const INT2: u32 = 21;
const INT4: u32 = 23;
const INT4_ARRAY: u32 = 1_007;
const INT8: u32 = 20;
const INT8_ARRAY: u32 = 1_016;

/// The format of a value.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Format {
    /// As `typoutput` writes it.
    Text,
    /// As `typsend` writes it.
    Binary,
}

/// Where a column or a parameter has numbers of types.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cell {
    /// Nowhere.
    Plain,
    /// It is a binary array or row.
    Nested(Form),
    /// It is a number in digits, or an array of such.
    Digits,
    /// It is a binary number.
    Number,
    /// It is a binary array of numbers.
    Numbers,
}

/// What a session needs on a node whose numbers its client does not know.
#[derive(Clone, Debug)]
pub struct Translator {
    /// It holds for the whole stay.
    pub renumbering: Arc<Renumbering>,
    /// What the node has now.
    pub types: Arc<Types>,
}

impl Translator {
    /// The cell for the node's type `number`.
    #[must_use]
    pub fn cell(&self, number: u32, format: Format) -> Cell {
        match (self.types.form(number), format) {
            (Form::Plain, _) | (_, Format::Text) => Cell::Plain,
            (form, Format::Binary) => Cell::Nested(form),
        }
    }

    /// The same for a column of a look at the catalogue, where an `oid` may name a type.
    #[must_use]
    pub fn catalog_cell(&self, number: u32, format: Format) -> Cell {
        match number {
            OID | OID_ARRAY => Translator::type_cell(number, format),
            _ => self.cell(number, format),
        }
    }

    /// The cell for a value that is known to name types.
    #[must_use]
    pub fn type_cell(number: u32, format: Format) -> Cell {
        match (number, format) {
            (OID | INT2 | INT4 | INT8 | OID_ARRAY | INT4_ARRAY | INT8_ARRAY, Format::Text) => Cell::Digits,
            (OID | REGTYPE | INT2 | INT4 | INT8, Format::Binary) => Cell::Number,
            (OID_ARRAY | INT4_ARRAY | INT8_ARRAY, Format::Binary) => Cell::Numbers,
            _ => Cell::Plain,
        }
    }

    /// Whether a binary value of a client may have to change, whatever its type is.
    #[must_use]
    pub fn may_change(&self, value: &[u8]) -> bool {
        let changes = |number| self.renumbering.get(number, Way::ToNode) != number;
        value.len() > SEARCHED_BYTES_MAX || value.array_windows().map(|it| u32::from_be_bytes(*it)).any(changes)
    }

    /// Translates the number of a type in place. Returns the node's.
    pub fn number(&self, place: &mut [u8; 4], way: Way) -> u32 {
        let before = u32::from_be_bytes(*place);
        let after = self.renumbering.get(before, way);
        *place = after.to_be_bytes();
        match way {
            Way::ToClient => before,
            Way::ToNode => after,
        }
    }

    /// Appends the translation of a value.
    pub fn value(&self, cell: Cell, value: &[u8], way: Way, out: &mut Vec<u8>) {
        if cell == Cell::Digits {
            return self.digits(value, way, out);
        }
        if let (Cell::Number, &[high, low]) = (cell, value) {
            return self.short_number([high, low], way, out);
        }
        let start = out.len();
        out.extend_from_slice(value);
        let value = &mut out[start..];
        match cell {
            Cell::Plain | Cell::Digits => None,
            Cell::Nested(form) => self.nested(form, value, way, DEPTH_MAX),
            Cell::Number => self.binary_number(value, way),
            Cell::Numbers => array(value).and_then(|(_, all)| each(all, |one| self.binary_number(one, way))),
        }
        .unwrap_or_default();
    }

    /// The catalogue shows the numbers of tables too. Those are not translated.
    fn named(&self, number: u32, way: Way) -> u32 {
        if way == Way::ToNode || self.types.0.contains_key(&number) {
            self.renumbering.get(number, way)
        } else {
            number
        }
    }

    fn digits(&self, value: &[u8], way: Way, out: &mut Vec<u8>) {
        for part in value.chunk_by(|one, next| one.is_ascii_digit() == next.is_ascii_digit()) {
            match str::from_utf8(part).ok().and_then(|digits| digits.parse().ok()) {
                Some(number) => out.extend(self.named(number, way).to_string().bytes()),
                None => out.extend_from_slice(part),
            }
        }
    }

    /// One that no longer fits an `int2` gets four bytes. The server then refuses it, and finds no wrong type.
    fn short_number(&self, value: [u8; 2], way: Way, out: &mut Vec<u8>) {
        let Ok(number) = u32::try_from(i16::from_be_bytes(value)) else {
            return out.extend(value);
        };
        let number = self.named(number, way);
        match i16::try_from(number) {
            Ok(short) => out.extend(short.to_be_bytes()),
            Err(_) => out.extend(number.to_be_bytes()),
        }
    }

    /// An `int8` has it in its last bytes.
    fn binary_number(&self, value: &mut [u8], way: Way) -> Option<()> {
        let place = value.last_chunk_mut()?;
        *place = self.named(u32::from_be_bytes(*place), way).to_be_bytes();
        Some(())
    }

    fn nested(&self, form: Form, value: &mut [u8], way: Way, depth: u32) -> Option<()> {
        let depth = depth.checked_sub(1)?;
        match form {
            Form::Plain => Some(()),
            Form::Array => {
                let (element, all) = array(value)?;
                match self.types.form(self.number(element, way)) {
                    Form::Plain => Some(()),
                    form @ (Form::Array | Form::Row) => each(all, |one| self.nested(form, one, way, depth)),
                }
            }
            Form::Row => {
                let mut fields = value.get_mut(4..)?;
                while let Some((number, rest)) = fields.split_first_chunk_mut() {
                    let (form, field);
                    (form, (field, fields)) = (self.types.form(self.number(number, way)), first(rest)?);
                    field.map_or(Some(()), |field| self.nested(form, field, way, depth))?;
                }
                Some(())
            }
        }
    }
}

/// The type of an array's elements, and these.
fn array(value: &mut [u8]) -> Option<(&mut [u8; 4], &mut [u8])> {
    let dimensions = usize::try_from(i32::from_be_bytes(*value.first_chunk()?)).ok()?;
    let (element, rest) = value.get_mut(8..)?.split_first_chunk_mut()?;
    Some((element, rest.get_mut(dimensions.checked_mul(8)?..)?))
}

/// A value after its length, unless it is NULL, and what follows.
fn first(values: &mut [u8]) -> Option<(Option<&mut [u8]>, &mut [u8])> {
    let (length, rest) = values.split_first_chunk_mut()?;
    let Ok(length) = usize::try_from(i32::from_be_bytes(*length)) else {
        return Some((None, rest));
    };
    let (value, rest) = rest.split_at_mut_checked(length)?;
    Some((Some(value), rest))
}

fn each(mut values: &mut [u8], visit: impl Fn(&mut [u8]) -> Option<()>) -> Option<()> {
    while !values.is_empty() {
        let value;
        (value, values) = first(values)?;
        value.map_or(Some(()), &visit)?;
    }
    Some(())
}
