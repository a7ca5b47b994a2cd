//! Pieces of the statement's text, with the edits so far.

use pg_raw_parse::{ConstValue, Node};
use synapse_shard_sql::quoted;
use synapse_shard_sql::tree::offset;

use super::Planner;
use crate::model::{QueryId, Role, STATEMENT};
use crate::refusal::{Refusal, Result};
use crate::sql::{Sql, column, sql};
use crate::text::{Clauses, TextRange};

impl Planner<'_, '_> {
    pub(crate) fn piece(&self, span: TextRange) -> Sql {
        self.edits.apply(self.text.sql, span)
    }

    pub(crate) fn expression(&self, node: Node<'_>) -> Result<Sql> {
        Ok(sql!["(", self.piece(self.text.expression(node)?), ")"])
    }

    pub(crate) fn span(&self, id: QueryId) -> Result<TextRange> {
        match self.model[id].node {
            node @ Node::SelectStmt(_) => self.text.query(node),
            _ => Ok(self.text.whole()),
        }
    }

    /// The clauses of a query. They must be those that the tree has, or else the text has a spelling that this cannot read.
    pub(crate) fn clauses(&self, id: QueryId) -> Result<Clauses> {
        let clauses = self.text.clauses(&self.span(id)?);
        let Some(select) = self.model[id].select() else {
            return Ok(clauses);
        };
        let has = |word| clauses.get(word).is_ok();
        let is_leaf = self.model[id].arms.is_empty();
        let fits = has("order") != select.sort_clause().is_empty()
            && (has("limit") || has("fetch")) != matches!(select.limit_count(), Node::None)
            && has("offset") != matches!(select.limit_offset(), Node::None)
            && (!is_leaf || has("select") && has("where") != matches!(select.where_clause(), Node::None));
        fits.then_some(clauses).ok_or_else(Refusal::spelling)
    }

    /// What stands in the `FROM` of a query.
    pub(crate) fn behind_from(&self, id: QueryId) -> Result<TextRange> {
        Ok(self.clauses(id)?.get("from")?.content.clone())
    }

    pub(crate) fn replace(&mut self, expression: Node<'_>, by: impl Into<Sql>) -> Result<()> {
        self.edits.replace(self.text.expression(expression)?, by);
        Ok(())
    }

    /// From the name of a `WITH` query to its closing bracket.
    pub(crate) fn definition(&self, cte: QueryId) -> Result<TextRange> {
        let Role::Cte(cte, _) = self.model[cte].role else {
            return Err(Refusal::spelling());
        };
        Ok(offset(cte.location)..self.text.body_of(cte)?.end)
    }

    /// The text of a write, as far as a `WHERE` could follow.
    pub(crate) fn before_returning(&self) -> Result<TextRange> {
        let (whole, clauses) = (self.text.whole(), self.clauses(STATEMENT)?);
        Ok(whole.start..clauses.get("returning").map_or(whole.end, |clause| clause.before))
    }

    /// The columns of a query, from those of its fragment. A bare literal stays, because what is around it gives it its type.
    pub(crate) fn outputs(&self, id: QueryId) -> Result<Sql> {
        let mut all = Vec::new();
        for (at, output) in self.model[id].outputs.iter().enumerate() {
            let value = match output.node {
                Node::A_Const(constant) if matches!(constant.val(), None | Some(ConstValue::String(_))) => {
                    self.expression(output.node)?
                }
                _ => format!("synapse_rows.{}", column(at)).into(),
            };
            all.push(sql![value, " AS ", quoted(&output.name)]);
        }
        Ok(Sql::join(all, ", "))
    }
}
