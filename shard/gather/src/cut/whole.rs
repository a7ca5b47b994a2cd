//! A query that the cells answer as a whole. The rest sorts and limits their rows once more.

use pg_raw_parse::nodes::{SelectStmt, SortBy};
use pg_raw_parse::raw::{LimitOption, SortByDir, SortByNulls};
use pg_raw_parse::{ConstValue, Node};
use synapse_shard_cut::quoted;

use super::{Cutter, has, has_collation};
use crate::facts::function_name;
use crate::model::{QueryId, Role, Trait, integer};
use crate::place::{Freedom, Site};
use crate::plan::{Part, Way};
use crate::refusal::{Refusal, Result, require};
use crate::sql::{Bit, Sql, column, sql};

/// The columns of a part: those of its query, and what that is sorted by.
struct Columns {
    ids: Vec<String>,
    further: Sql,
}

impl<'a> Cutter<'_, 'a> {
    pub(crate) fn whole(&mut self, id: QueryId) -> Result<()> {
        let query = &self.model[id];
        let placed = self.placer.query(id);
        let unsorted = placed.clone().or_else(|_| self.placer.unsorted(id, Freedom::None))?;
        require(query.outer.is_empty(), "a subquery reads other cells for each row")?;
        require(
            !query.is(Trait::Open) && !query.outputs.is_empty(),
            "only the server knows the columns of a query",
        )?;
        // From a part's column the collation would no longer win against the other side's.
        let is_collated = query.outputs.iter().any(|it| has_collation(it.node));
        let has_own_collation = matches!(query.role, Role::Arm) && (is_collated || self.has_collated_arm(id));
        require(!has_own_collation, "a side of a set operation has COLLATE")?;
        self.provide(&unsorted.needs)?;
        let (span, select) = (self.span(id)?, query.select().ok_or_else(Refusal::spelling)?);
        let (own, columns, [before, after]) = match placed {
            Ok(_) => (self.piece(span.clone()), query.outputs.len(), Default::default()),
            Err(why) if unsorted.site != Site::Split => return Err(why),
            Err(_) => self.sorted(id, select)?,
        };
        let part = self.add_part(Part::new(own, unsorted.site, columns, Way::Pushed), &unsorted.needs)?;
        let rows = match select.distinct_clause().first() {
            Some(Node::None) if unsorted.site == Site::Split => {
                sql!["(SELECT DISTINCT * FROM ", Bit::Rows(part, None), " AS synapse_rows)"]
            }
            _ => Bit::Rows(part, None).into(),
        };
        let rest = sql![
            "SELECT ",
            before,
            self.outputs(id)?,
            " FROM ",
            rows,
            " AS synapse_rows",
            after
        ];
        self.edits.replace(span, rest);
        Ok(())
    }

    fn has_collated_arm(&self, id: QueryId) -> bool {
        let is_collated = |it: &QueryId| self.model[*it].outputs.iter().any(|it| has_collation(it.node));
        self.model[id]
            .arms
            .iter()
            .any(|it| is_collated(it) || self.has_collated_arm(*it))
    }

    /// The columns of a query, from those of its part. A bare literal stays, because what is around it gives it its type.
    pub(super) fn outputs(&self, id: QueryId) -> Result<Sql> {
        let mut all = Vec::new();
        for (at, output) in self.model[id].outputs.iter().enumerate() {
            let value = match output.node {
                Node::A_Const(it) if matches!(it.val(), None | Some(ConstValue::String(_))) => {
                    self.expression(output.node)?
                }
                _ => format!("synapse_rows.{}", column(at)).into(),
            };
            all.push(sql![value, " AS ", quoted(&output.name)]);
        }
        Ok(Sql::join(all, ", "))
    }

    /// The part of a query that is split but for its last clauses, the number of its columns, and what the rest has before and
    /// behind its own.
    fn sorted(&mut self, id: QueryId, select: &'a SelectStmt) -> Result<(Sql, usize, [Sql; 2])> {
        let (span, clauses) = (self.span(id)?, self.clauses(id)?);
        let outputs = self.model[id].outputs.iter();
        let mut columns = Columns {
            ids: outputs.map(|it| self.model.term_of_output(it).id).collect(),
            further: Sql::default(),
        };
        let (mut order, mut distinct) = (Vec::new(), Vec::new());
        for by in select.sort_clause() {
            order.push(self.column_of(id, by.node(), &mut columns)? + &direction(by));
        }
        for node in select.distinct_clause().iter().filter(|it| !matches!(it, Node::None)) {
            distinct.push(self.column_of(id, node, &mut columns)?);
        }
        let end = clauses
            .first_of(&["order", "limit", "offset", "fetch", "for"])
            .map_or(span.end, |it| it.before);
        let targets = match self.model[id].arms.is_empty() {
            true => clauses.get("select")?.content.end,
            false => end,
        };
        let mut part = sql![
            self.piece(span.start..targets),
            columns.further,
            " ",
            self.piece(targets..end)
        ];
        let [of_part, of_rest] = self.limits(select)?;
        let locks = !select.locking_clause().is_empty();
        if !order.is_empty() && (of_part != Sql::default() || !distinct.is_empty() || locks) {
            part.push(sql![" ORDER ", self.piece(clauses.get("order")?.content.clone())]);
        }
        if locks {
            require(
                of_rest == Sql::default(),
                "the statement sorts, limits and locks rows of several cells",
            )
            .map_err(|it| it.hint("Leave out ORDER BY, or read the keys first and then lock these."))?;
            part.push(self.piece(clauses.get("for")?.before..span.end));
        }
        let listed = |word: &str, all: &[String], end: &str| match all {
            [] => String::new(),
            all => format!("{word}{}{end}", all.join(", ")),
        };
        let around = [
            listed("DISTINCT ON (", &distinct, ") ").into(),
            sql![listed(" ORDER BY ", &order, ""), of_rest],
        ];
        Ok((sql![part, of_part], columns.ids.len(), around))
    }

    /// The column of the part that has an entry of `ORDER BY` or `DISTINCT ON`.
    fn column_of(&self, id: QueryId, node: Node<'a>, columns: &mut Columns) -> Result<String> {
        let term = self.model.entry(id, node);
        let known = self
            .model
            .output(node)
            .or_else(|| columns.ids.iter().position(|it| *it == term.id));
        let at = known.unwrap_or(columns.ids.len());
        if known.is_none() {
            require(
                self.model[id].arms.is_empty() && !self.returns_set(node),
                "a query is sorted by a set of values",
            )?;
            columns
                .further
                .push(sql![", ", self.expression(node)?, " AS ", column(at)]);
            columns.ids.push(term.id);
        }
        Ok(format!("synapse_rows.{}", column(at)))
    }

    pub(super) fn returns_set(&self, root: Node<'_>) -> bool {
        has(
            root,
            |it| matches!(it, Node::FuncCall(it) if self.placer.facts.function(function_name(it)).returns_set),
        )
    }

    /// Each cell gives all rows up to the end of the limit.
    fn limits(&self, select: &SelectStmt) -> Result<[Sql; 2]> {
        let value = |node: Node<'_>| match node {
            Node::None => Ok(None),
            Node::A_Const(it) if it.isnull => Ok(None),
            _ if let Some(number) = integer(node) => Ok(Some(format!("({number})").into())),
            _ => {
                require(
                    !has(node, |it| matches!(it, Node::SubLink(_))),
                    "a limit has a subquery",
                )?;
                self.expression(node).map(Some)
            }
        };
        let (count, offset) = (value(select.limit_count())?, value(select.limit_offset())?);
        let clause = |count: Sql| match select.limit_option {
            LimitOption::LIMIT_OPTION_WITH_TIES => sql![" FETCH FIRST ", count, " ROWS WITH TIES"],
            _ => sql![" LIMIT ", count],
        };
        let number = |it: Sql| sql!["CAST(CAST(", it, " AS pg_catalog.int8) AS pg_catalog.numeric)"];
        let of_part = count.clone().map(|count| match offset.clone() {
            None => count,
            Some(offset) => sql![
                "(GREATEST(LEAST(",
                number(count),
                " OPERATOR(pg_catalog.+) COALESCE(",
                number(offset),
                format!(", 0), {}), 0))", i64::MAX)
            ],
        });
        let of_rest = sql![
            offset.map(|it| sql![" OFFSET ", it]).unwrap_or_default(),
            count.map(clause).unwrap_or_default()
        ];
        Ok([of_part.map(clause).unwrap_or_default(), of_rest])
    }
}

fn direction(by: &SortBy) -> String {
    let mut operator = Vec::from_iter(by.use_op().iter().filter_map(Node::as_str).map(String::from));
    operator
        .iter_mut()
        .rev()
        .skip(1)
        .for_each(|schema| *schema = quoted(schema));
    let direction = match by.sortby_dir {
        SortByDir::SORTBY_DESC => " DESC".to_owned(),
        SortByDir::SORTBY_USING => format!(" USING OPERATOR({})", operator.join(".")),
        _ => String::new(),
    };
    let nulls = match by.sortby_nulls {
        SortByNulls::SORTBY_NULLS_FIRST => " NULLS FIRST",
        SortByNulls::SORTBY_NULLS_LAST => " NULLS LAST",
        _ => "",
    };
    direction + nulls
}
