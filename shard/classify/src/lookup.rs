//! Recognises the queries by which drivers look up types.

use std::collections::HashSet;

use pg_raw_parse::Node;
use pg_raw_parse::nodes::{A_Expr, RangeVar};
use synapse_shard_sql::tree::{function_name, type_name};

use crate::SessionEffect;

/// The catalogues that drivers read.
const CATALOGS: [&str; 4] = ["pg_type", "pg_enum", "pg_range", "pg_attribute"];
/// The columns of these catalogues that name a type, besides `oid`.
const COLUMNS: [&str; 7] = [
    "enumtypid",
    "rngtypid",
    "rngmultitypid",
    "atttypid",
    "typelem",
    "typarray",
    "typbasetype",
];

/// What the nodes of one query have shown.
#[derive(Default)]
pub(crate) struct Lookup<'a> {
    names_a_type: bool,
    /// The parameters that a cast or a function takes for a type.
    taken: Vec<usize>,
    relations: Vec<&'a RangeVar>,
    /// The parts of a column's name, and the parameter that it is compared with.
    compared: Vec<(Vec<&'a str>, usize)>,
}

#[expect(
    clippy::wildcard_enum_match_arm,
    reason = "PostgreSQL has hundreds of kinds of nodes"
)]
impl<'a> Lookup<'a> {
    pub(crate) fn see(&mut self, node: Node<'a>) {
        match node {
            Node::RangeVar(relation) => self.relations.push(relation),
            Node::A_Expr(comparison) => self.compares(comparison),
            Node::TypeCast(cast) if cast.type_name().and_then(type_name) == Some("regtype") => {
                self.takes_a_type(cast.arg())
            }
            Node::FuncCall(call) => {
                let name = function_name(call);
                self.names_a_type |= matches!(name, "to_regtype" | "pg_typeof");
                if name == "format_type" {
                    self.takes_a_type(call.args().get(0).unwrap_or(Node::None));
                }
            }
            _ => {}
        }
    }

    fn compares(&mut self, comparison: &'a A_Expr) {
        let (left, right) = (comparison.lexpr(), comparison.rexpr());
        for (one, other) in [(left, right), (right, left)] {
            let Node::ColumnRef(column) = one else { continue };
            let others = match other {
                Node::NodeList(list) => list.iter().collect(),
                other => vec![other],
            };
            for at in others.into_iter().filter_map(parameter) {
                let name = column.fields().iter().filter_map(Node::as_str);
                self.compared.push((name.collect(), at));
            }
        }
    }

    fn takes_a_type(&mut self, argument: Node<'_>) {
        self.names_a_type = true;
        self.taken.extend(parameter(argument));
    }

    pub(crate) fn session_effects(&self) -> Vec<SessionEffect> {
        let reads = |name: &str| self.relations.iter().any(|relation| relation.relname() == Some(name));
        if !self.names_a_type && !CATALOGS.into_iter().any(reads) {
            return Vec::new();
        }
        // The name of a subquery is that of no relation.
        let others = self
            .relations
            .iter()
            .filter(|relation| relation.relname() != Some("pg_type"));
        let others: HashSet<&str> = others
            .filter_map(|relation| relation.alias().map_or(relation.relname(), |alias| alias.aliasname()))
            .collect();
        let reads_types = reads("pg_type");
        let holds_a_type = |name: &[&str]| match name {
            [.., alias, "oid"] => reads_types && !others.contains(alias),
            ["oid"] => reads_types,
            [.., column] => COLUMNS.contains(column),
            [] => false,
        };
        let parameters = self.compared.iter().filter(|(name, _)| holds_a_type(name));
        let parameters = parameters
            .map(|(_, at)| at)
            .chain(&self.taken)
            .map(|at| SessionEffect::TypeByParameter(*at));
        [SessionEffect::LooksUpTypes].into_iter().chain(parameters).collect()
    }
}

/// Counted from 0, also behind casts.
fn parameter(mut node: Node<'_>) -> Option<usize> {
    while let Node::TypeCast(cast) = node {
        node = cast.arg();
    }
    let Node::ParamRef(parameter) = node else { return None };
    usize::try_from(parameter.number - 1).ok()
}
