//! The values that a text gives its shard keys.

use std::cell::Cell;
use std::ops::Range;

use pg_raw_parse::nodes::{A_Const, TypeName};
use pg_raw_parse::{ConstValue, Node};

use crate::KeyType;

/// A value of a shard key, or an array of them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Key {
    /// How the value is hashed.
    pub key_type: KeyType,
    /// Where the value stands.
    pub value: Value,
    /// What the statement does with the value.
    pub origin: Origin,
    /// Whether a NULL is stored, and so has a shard.
    pub counts_null: bool,
}

impl Key {
    pub(crate) fn or_null(self, counts_null: bool) -> Self {
        Key { counts_null, ..self }
    }
}

/// Where the value of a key stands.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// In this parameter, counted from 0.
    Parameter(usize),
    /// In this literal of the text, counted from 0. So texts that differ only in their literals share a route.
    Literal(usize),
    /// A constant that only the grammar could read.
    Constant(String),
}

/// What a statement does with the value of a key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Origin {
    /// A column is compared with the value.
    Compared,
    /// A column is compared with each element of the value.
    Array,
    /// An `INSERT` stores the value. The table's guard notices a wrong route.
    Inserted,
}

/// A text, and where its literals are.
#[derive(Clone, Copy, Debug)]
pub struct Text<'a> {
    /// The text.
    pub sql: &'a str,
    /// Each run of digits, and each string with its quotes, in order. Empty if only the grammar can tell.
    pub literals: &'a [Range<usize>],
}

/// For a name in a function's body: the parameter that stands for it, counted from 0.
pub type Variables<'a> = &'a dyn Fn(&[&str]) -> Option<usize>;

/// Reads the values of one text.
pub(crate) struct Values<'a> {
    pub(crate) text: Text<'a>,
    /// Whether a text with other literals might have another route.
    pub(crate) literals_matter: Cell<bool>,
    /// `None` for a client's text.
    pub(crate) variable: Option<Variables<'a>>,
}

impl Values<'_> {
    /// A constant or a parameter, also behind casts that keep its value.
    pub(crate) fn key(&self, mut node: Node<'_>, key_type: KeyType, origin: Origin) -> Option<Key> {
        while let Node::TypeCast(cast) = node {
            node = keeps(cast.type_name()?, key_type, origin).then(|| cast.arg())?;
        }
        let value = match node {
            Node::ParamRef(parameter) => Value::Parameter(usize::try_from(parameter.number - 1).ok()?),
            Node::ColumnRef(name) => {
                let (variable, names) = (self.variable?, name.fields().iter().map(Node::as_str));
                Value::Parameter(variable(&names.collect::<Option<Vec<_>>>()?)?)
            }
            Node::A_Const(constant) => {
                let value = self.constant(constant, key_type);
                if !matches!(value, Some(Value::Literal(_))) {
                    self.literals_matter.set(true);
                }
                value?
            }
            _ => return None,
        };
        Some(Key {
            key_type,
            value,
            origin,
            counts_null: false,
        })
    }

    /// The right side of `= ANY`.
    pub(crate) fn array(&self, node: Node<'_>, key_type: KeyType) -> Option<Vec<Key>> {
        let inner = match node {
            Node::TypeCast(cast) if keeps(cast.type_name()?, key_type, Origin::Array) => cast.arg(),
            _ => node,
        };
        let Node::A_ArrayExpr(array) = inner else {
            return self.key(node, key_type, Origin::Array).map(|key| vec![key]);
        };
        let key = |element| self.key(element, key_type, Origin::Compared);
        array.elements().iter().map(key).collect()
    }

    fn constant(&self, constant: &A_Const, key_type: KeyType) -> Option<Value> {
        let (value, quote) = match (constant.val()?, key_type) {
            (ConstValue::Integer(number), KeyType::Integer) => (number.to_string(), ""),
            (ConstValue::Float(number), KeyType::Integer) => (number.to_owned(), ""),
            (ConstValue::String(text), _) => (text.to_owned(), "'"),
            _ => return None,
        };
        let literal = self.literal(constant.location, &format!("{quote}{value}{quote}"));
        Some(literal.map_or(Value::Constant(value), Value::Literal))
    }

    /// The literal that is the whole of a constant. `0_0` and a string that goes on in the next line have several.
    fn literal(&self, location: i32, spelling: &str) -> Option<usize> {
        let (Text { sql, literals }, start) = (self.text, usize::try_from(location).ok()?);
        let at = literals.binary_search_by_key(&start, |literal| literal.start).ok()?;
        let spelt = |at: usize| sql.get(literals.get(at)?.clone());
        let goes_on = |next: char| next.is_alphanumeric() || matches!(next, '_' | '.');
        let is_whole = !sql.get(literals[at].end..)?.starts_with(goes_on) && spelt(at + 1) != Some("''");
        (is_whole && spelt(at) == Some(spelling)).then_some(at)
    }
}

/// Whether a cast leaves a key as it is, or fails.
fn keeps(cast: &TypeName, key_type: KeyType, origin: Origin) -> bool {
    let names = Vec::from_iter(cast.names().iter().filter_map(|name| name.sval()));
    let (["pg_catalog", name] | [name]) = names[..] else {
        return false;
    };
    let is_own = match key_type {
        KeyType::Integer => matches!(name, "int2" | "int4" | "int8"),
        KeyType::Text => matches!(name, "text" | "varchar"),
        KeyType::Uuid => name == "uuid",
    };
    is_own && cast.typmods().is_empty() && cast.array_bounds().is_empty() != (origin == Origin::Array)
}
