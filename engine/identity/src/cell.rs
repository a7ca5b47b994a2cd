use std::borrow::Cow;
use std::str::FromStr;

use derive_more::Display;
use schemars::{JsonSchema, Schema, SchemaGenerator};
use serde::{Deserialize, Serialize};

use crate::NodeId;

const MAIN: &str = "main";

/// The name of a cell: a group of nodes that hold the same rows. It is written like the name of a node. `main` is the
/// default, and sorts first.
#[derive(
    Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize, Display, derive_more::Debug,
)]
#[serde(try_from = "String", into = "String")]
#[debug("{self}")]
#[display("{}", self.as_str())]
pub struct CellName(Option<NodeId>);

/// The text is not a valid name of a cell.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("invalid cell name {0:?}: expected 1 to 24 of a-z, 0-9 and _, beginning with a letter")]
pub struct InvalidCellName(String);

impl CellName {
    /// The cell with which a cluster begins.
    pub const MAIN: CellName = CellName(None);

    /// Whether this is [`CellName::MAIN`].
    #[must_use]
    pub const fn is_main(&self) -> bool {
        self.0.is_none()
    }

    /// The name as text.
    #[must_use]
    pub fn as_str(&self) -> &str {
        self.0.as_ref().map_or(MAIN, NodeId::as_str)
    }
}

impl FromStr for CellName {
    type Err = InvalidCellName;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let name = text.parse().map_err(|_| InvalidCellName(text.to_owned()))?;
        Ok(CellName((text != MAIN).then_some(name)))
    }
}

impl TryFrom<String> for CellName {
    type Error = InvalidCellName;

    fn try_from(text: String) -> Result<Self, Self::Error> {
        text.parse()
    }
}

impl From<CellName> for String {
    fn from(cell: CellName) -> Self {
        cell.as_str().to_owned()
    }
}

impl JsonSchema for CellName {
    fn inline_schema() -> bool {
        true
    }

    fn schema_name() -> Cow<'static, str> {
        "CellName".into()
    }

    fn json_schema(generator: &mut SchemaGenerator) -> Schema {
        NodeId::json_schema(generator)
    }
}
