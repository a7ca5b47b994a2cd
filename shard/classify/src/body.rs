//! The source of a function in SQL or PL/pgSQL, as the grammar reads it. A word in a string, a column and a variable name no table.

mod plpgsql;

use std::collections::BTreeSet;

use pg_raw_parse::Node;
use pg_raw_parse::nodes::RangeVar;
use synapse_shard_sql::Events;
use synapse_shard_sql::tree::{function_name, nodes};

use plpgsql::Parts;

/// A longer source is judged by its words.
const SOURCE_BYTES_MAX: usize = 256 << 10;
/// A tree has fewer nodes than this for each byte of its text. A walk that sees more has met shared nodes.
const NODES_PER_BYTE_MAX: usize = 8;

/// A source that has only queries, writes and expressions.
#[derive(Clone, Debug, Default)]
pub(crate) struct Body {
    pub(crate) statements: Vec<String>,
    /// The names that may not mean an argument, or a field of `NEW` or `OLD`, as it has come.
    pub(crate) hidden: BTreeSet<String>,
    pub(crate) relations: BTreeSet<Named>,
    pub(crate) calls: BTreeSet<String>,
    /// The names that may be those of types.
    pub(crate) types: BTreeSet<String>,
    /// The fields of rows. Each may be a function that is written as a column.
    pub(crate) fields: BTreeSet<String>,
    /// Whether it uses a sequence or a temporary table.
    pub(crate) needs_main: bool,
}

/// A relation that a body names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Named {
    pub(crate) schema: Option<String>,
    pub(crate) name: String,
    /// How the body writes it. A lock of its rows counts as any write.
    pub(crate) written: Option<Events>,
}

impl Body {
    /// `None` unless the grammar reads all of it.
    pub(crate) fn of(source: &str) -> Option<Self> {
        let parts = Parts::of(Some(source).filter(|source| source.len() <= SOURCE_BYTES_MAX)?)?;
        // The binding panics at a node that PostgreSQL's walker does not know.
        let read = std::panic::catch_unwind(|| {
            let mut body = Body {
                hidden: parts.assigned,
                types: parts.declared,
                ..Body::default()
            };
            for sql in &parts.statements {
                let tree = pg_raw_parse::parse(sql).ok().filter(|tree| tree.len() == 1)?;
                body.read(tree.stmts().next()?, sql.len() * NODES_PER_BYTE_MAX)?;
            }
            body.statements = parts.statements;
            Some(body)
        });
        read.ok().flatten()
    }

    #[expect(
        clippy::wildcard_enum_match_arm,
        reason = "PostgreSQL has hundreds of kinds of nodes"
    )]
    fn read(&mut self, statement: Node<'_>, nodes_max: usize) -> Option<()> {
        synapse_shard_sql::tree::with_clause(statement)?;
        let all = Vec::from_iter(nodes(statement, |_| true).take(nodes_max));
        let locks = all.iter().any(|node| matches!(node, Node::LockingClause(_)));
        let lower = |node: Node<'_>| node.as_str().map(str::to_lowercase);
        for node in &all {
            if let Some((relation, events)) = Events::of(*node) {
                self.names(relation, Some(events));
            }
            match node {
                Node::RangeVar(relation) => self.names(relation, locks.then_some(Events::ALL)),
                Node::IntoClause(_) => return None,
                Node::FuncCall(call) => {
                    self.needs_main |= matches!(function_name(call), "nextval" | "setval" | "currval");
                    self.calls.insert(function_name(call).to_owned());
                }
                Node::TypeName(name) => self
                    .types
                    .extend(name.names().iter().filter_map(|it| it.sval()).map(String::from)),
                Node::ColumnRef(column) => self.fields.extend(
                    column
                        .fields()
                        .iter()
                        .skip(1)
                        .filter_map(Node::as_str)
                        .map(String::from),
                ),
                Node::A_Indirection(value) => self
                    .fields
                    .extend(value.indirection().iter().filter_map(Node::as_str).map(String::from)),
                // In a function of SQL, a column hides an argument.
                Node::ResTarget(column) => self.hidden.extend(column.name().map(str::to_lowercase)),
                Node::ColumnDef(column) => self.hidden.extend(column.colname().map(str::to_lowercase)),
                Node::CommonTableExpr(query) => self.hidden.extend(query.aliascolnames().iter().filter_map(lower)),
                Node::RangeFunction(function) => self.hides(function.alias()),
                Node::RangeSubselect(query) => self.hides(query.alias()),
                _ => {}
            }
        }
        (all.len() < nodes_max).then_some(())
    }

    fn names(&mut self, relation: &RangeVar, written: Option<Events>) {
        self.hides(relation.alias());
        self.needs_main |= relation
            .schemaname()
            .is_some_and(|schema| schema.starts_with("pg_temp"));
        self.relations.insert(Named {
            schema: relation.schemaname().map(String::from),
            name: relation.relname().unwrap_or_default().to_owned(),
            written,
        });
    }

    fn hides(&mut self, alias: Option<&pg_raw_parse::nodes::Alias>) {
        let Some(alias) = alias else { return };
        let columns = alias.colnames().iter().filter_map(Node::as_str);
        self.hidden
            .extend(columns.chain(alias.aliasname()).map(str::to_lowercase));
    }
}
