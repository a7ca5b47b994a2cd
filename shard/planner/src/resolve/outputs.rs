//! The columns of a query's result, and their names as PostgreSQL's `FigureColname` gives them.

use pg_raw_parse::Node;
use pg_raw_parse::nodes::{ColumnRef, SelectStmt};
use pg_raw_parse::raw::{A_Expr_Kind, MinMaxOp, SQLValueFunctionOp as Op, SubLinkType};
use synapse_shard_sql::tree::{bare_name, function_name, is_star, nodes, type_name};

use super::Resolver;
use super::names::{Entry, Scope, showing, uses};
use crate::model::{Model, Output, QueryId, Role, Trait, integer};
use crate::refusal::Result;

/// How well a node names its column. A cast replaces all but a strong name.
#[derive(Clone, Copy)]
enum Name<'a> {
    Strong(&'a str),
    Weak(&'a str),
}

/// `None` for the kinds of nodes whose names this does not know.
pub(crate) fn output_name(model: &Model<'_>, node: Node<'_>) -> Option<String> {
    let (Name::Strong(name) | Name::Weak(name)) = figure(model, node)?;
    Some(name.to_owned())
}

fn figure<'n>(model: &'n Model<'_>, node: Node<'n>) -> Option<Name<'n>> {
    let or = |inner, name| match figure(model, inner)? {
        Name::Weak(_) => Some(Name::Weak(name)),
        strong @ Name::Strong(_) => Some(strong),
    };
    let name = match node {
        Node::ColumnRef(column) => column.fields().iter().rev().find_map(Node::as_str)?,
        Node::A_Indirection(value) => match value.indirection().iter().rev().find_map(Node::as_str) {
            Some(field) => field,
            None => return figure(model, value.arg()),
        },
        Node::FuncCall(call) => function_name(call),
        Node::TypeCast(cast) => return or(cast.arg(), type_name(cast.type_name()?)?),
        Node::CaseExpr(case) => return or(case.defresult(), "case"),
        Node::CollateClause(collate) => return figure(model, collate.arg()),
        Node::A_Expr(comparison) if comparison.kind == A_Expr_Kind::AEXPR_NULLIF => "nullif",
        Node::GroupingFunc(_) => "grouping",
        Node::A_ArrayExpr(_) => "array",
        Node::RowExpr(_) => "row",
        Node::CoalesceExpr(_) => "coalesce",
        Node::MinMaxExpr(extreme) if extreme.op == MinMaxOp::IS_GREATEST => "greatest",
        Node::MinMaxExpr(_) => "least",
        Node::SQLValueFunction(function) => value_function(function.op),
        Node::SubLink(link) if link.sub_link_type == SubLinkType::EXISTS_SUBLINK => "exists",
        Node::SubLink(link) if link.sub_link_type == SubLinkType::ARRAY_SUBLINK => "array",
        Node::SubLink(link) if link.sub_link_type == SubLinkType::EXPR_SUBLINK => {
            let query = Some(&model[model.subquery(node)?]).filter(|query| !query.is(Trait::Open))?;
            &query.outputs.first()?.name
        }
        Node::None
        | Node::SubLink(_)
        | Node::A_Expr(_)
        | Node::A_Const(_)
        | Node::ParamRef(_)
        | Node::BoolExpr(_)
        | Node::NullTest(_)
        | Node::BooleanTest(_) => return Some(Name::Weak("?column?")),
        _ => return None,
    };
    Some(Name::Strong(name))
}

fn value_function(op: Op::Type) -> &'static str {
    match op {
        Op::SVFOP_CURRENT_DATE => "current_date",
        Op::SVFOP_CURRENT_TIME | Op::SVFOP_CURRENT_TIME_N => "current_time",
        Op::SVFOP_CURRENT_TIMESTAMP | Op::SVFOP_CURRENT_TIMESTAMP_N => "current_timestamp",
        Op::SVFOP_LOCALTIME | Op::SVFOP_LOCALTIME_N => "localtime",
        Op::SVFOP_LOCALTIMESTAMP | Op::SVFOP_LOCALTIMESTAMP_N => "localtimestamp",
        Op::SVFOP_CURRENT_ROLE => "current_role",
        Op::SVFOP_CURRENT_USER => "current_user",
        Op::SVFOP_USER => "user",
        Op::SVFOP_SESSION_USER => "session_user",
        Op::SVFOP_CURRENT_CATALOG => "current_catalog",
        _ => "current_schema",
    }
}

impl<'a> Resolver<'a> {
    pub(super) fn outputs(&mut self, id: QueryId, select: &'a SelectStmt, scope: &Scope<'_, 'a>) -> Result<()> {
        let unnamed = |name| Output {
            name,
            node: Node::None,
            meaning: None,
        };
        let (mut outputs, mut is_open) = (Vec::new(), false);
        if let Some(first) = self.model[id].arms.first().map(|arm| &self.model[*arm]) {
            outputs.extend(first.outputs.iter().map(|output| unnamed(output.name.clone())));
            is_open = first.is(Trait::Open);
        }
        if let Some(row) = select.values_lists().first().and_then(|row| row.as_node_list()) {
            outputs.extend((1..=row.len()).map(|at| unnamed(format!("column{at}"))));
            is_open = row.iter().any(is_star);
        }
        for target in select.target_list() {
            let node = target.val();
            if let (Node::ColumnRef(star), true) = (node, is_star(node)) {
                is_open |= self.star(id, star, scope, &mut outputs)?;
                continue;
            }
            self.own(id, node, scope)?;
            let name = target
                .name()
                .map(String::from)
                .or_else(|| output_name(&self.model, node));
            is_open |= name.is_none() || is_star(node);
            outputs.push(Output {
                name: name.unwrap_or_default(),
                node,
                meaning: self.model.meaning(node).cloned(),
            });
        }
        let query = &mut self.model[id];
        query.outputs = outputs;
        query.traits.retain(|what| *what != Trait::Open || is_open);
        Ok(())
    }

    /// `SELECT * FROM unnest(…)` has as many columns as its `INSERT` names.
    pub(super) fn count_inserted(&mut self, id: QueryId, columns: usize) {
        let query = &mut self.model[id];
        let is_of_functions = |select: &SelectStmt| {
            let mut from = select.from_clause().iter();
            !select.from_clause().is_empty()
                && from.all(|item| matches!(item, Node::RangeFunction(_)))
                && !nodes(query.node, |_| true).any(|node| matches!(node, Node::SubLink(_)))
        };
        if columns > 0 && query.is(Trait::Open) && query.select().is_some_and(is_of_functions) {
            query.traits.remove(&Trait::Open);
            query.outputs = Vec::from_iter((1..=columns).map(|at| Output {
                name: format!("column{at}"),
                node: Node::None,
                meaning: None,
            }));
        }
    }

    /// Returns whether it may have further columns.
    fn star(
        &mut self,
        id: QueryId,
        star: &'a ColumnRef,
        scope: &Scope<'_, 'a>,
        outputs: &mut Vec<Output<'a>>,
    ) -> Result<bool> {
        let entries = self
            .qualifier(star, scope)?
            .map_or_else(|| showing(scope), |entry| vec![entry]);
        let (node, columns) = (Node::ColumnRef(star), entries.iter().flat_map(|entry| &entry.columns));
        outputs.extend(columns.clone().map(|(name, meaning)| Output {
            name: name.clone(),
            node,
            meaning: Some(meaning.clone()),
        }));
        // `EXISTS` asks for no column.
        let query = &self.model[id];
        let is_plain = |select: &SelectStmt| {
            select.distinct_clause().is_empty() && select.group_clause().is_empty() && select.sort_clause().is_empty()
        };
        let is_unused =
            matches!(query.role, Role::Exists) && query.select().is_some_and(is_plain) && star.fields().len() == 1;
        let used = columns
            .flat_map(|(_, meaning)| meaning.uses.iter().copied())
            .filter(|_| !is_unused);
        let meaning = uses(used.chain(entries.iter().copied().flat_map(Entry::unknown)));
        self.model.names.insert(star.location, meaning);
        self.model[id].expressions.push(node);
        Ok(entries.iter().any(|entry| !entry.open.is_empty()))
    }

    /// An entry of `ORDER BY`, `DISTINCT ON` or `GROUP BY`. It may name a column of the result.
    pub(super) fn entry(&mut self, id: QueryId, node: Node<'a>, scope: &Scope<'_, 'a>) -> Result<()> {
        let query = &self.model[id];
        let named = bare_name(node).and_then(|name| query.outputs.iter().position(|output| output.name == name));
        if query.is(Trait::Open) && (bare_name(node).is_some() || integer(node).is_some()) {
            self.note(id, Trait::Odd);
        }
        match (node, named) {
            (Node::ColumnRef(column), Some(at)) => drop(self.model.output_names.insert(column.location, at)),
            _ if integer(node).is_some() => {}
            _ => self.own(id, node, scope)?,
        }
        Ok(())
    }
}
