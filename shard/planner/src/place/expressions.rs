//! Whether a cell gives an expression the value that one server would.

use pg_raw_parse::nodes::FuncCall;
use pg_raw_parse::raw::SubLinkType;
use pg_raw_parse::{ConstValue, Node};
use synapse_shard_sql::Footprint;
use synapse_shard_sql::tree::{function_name, is_equal_sign, own_nodes};

use super::{Meeting, Placer, Site};
use crate::model::{QueryId, Role, Test, Trait};
use crate::refusal::{Refusal, Result, require};

/// Each call of these has a value of its own, on one server too.
const RANDOM: [&str; 5] = ["random", "gen_random_uuid", "uuidv4", "uuidv7", "clock_timestamp"];
/// Each cell has its own numbers for what the catalogue holds.
const NUMBERED: [&str; 8] = [
    "oid",
    "regclass",
    "regtype",
    "regproc",
    "regprocedure",
    "regrole",
    "regnamespace",
    "regoper",
];

/// What an expression of a statement's own level may do in a cell.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Freedom {
    /// Nothing whose value or effect depends on where it runs, or on how often.
    None,
    /// The expression runs once for each row.
    Random,
    /// The expression has to run where the row is.
    Write,
}

impl<'a> Placer<'_, 'a> {
    /// All expressions of a query. The site of the meeting may become a narrower one.
    pub(crate) fn level_runs(&self, id: QueryId, meeting: &mut Meeting, freedom: Freedom) -> Result<()> {
        let query = &self.model[id];
        self.items_run(id, meeting)?;
        query
            .conjuncts
            .iter()
            .try_for_each(|conjunct| self.conjunct_runs(&conjunct.test, meeting, freedom))?;
        query
            .expressions
            .iter()
            .try_for_each(|node| self.runs(*node, meeting, freedom))
    }

    pub(crate) fn items_run(&self, id: QueryId, meeting: &mut Meeting) -> Result<()> {
        let mut arguments = self.model[id].items.iter().map(|item| self.model[*item].expression());
        arguments.try_for_each(|argument| self.runs(argument, meeting, Freedom::None))
    }

    /// For a conjunct NULL is as good as false. So `key IN (SELECT key …)` needs only the rows of this cell.
    pub(crate) fn conjunct_runs(&self, test: &Test<'a>, meeting: &mut Meeting, freedom: Freedom) -> Result<()> {
        let Test::Node(node) = *test else { return Ok(()) };
        if let Node::SubLink(link) = node
            && link.sub_link_type == SubLinkType::ANY_SUBLINK
            && (link.oper_name().is_empty() || is_equal_sign(link.oper_name()))
            && !self.tables.has_own_equality
            && let Some(own) = self
                .model
                .column(link.testexpr())
                .and_then(|column| meeting.colocated.key(column))
            && let Some(placed) = self.model.subquery(node).and_then(|subquery| self.query(subquery).ok())
            && placed.site == Site::Split
            && placed
                .keys
                .iter()
                .any(|(at, key)| *at == 0 && key.key_type == own.key_type)
        {
            meeting.needs.add(placed.needs);
            return Ok(());
        }
        self.runs(node, meeting, freedom)
    }

    pub(crate) fn runs(&self, root: Node<'a>, meeting: &mut Meeting, freedom: Freedom) -> Result<()> {
        let mut named = None;
        for node in own_nodes(root) {
            match node {
                // A table's number travels by its name.
                Node::TypeCast(cast) if self.model.is_table_name(node) => {
                    named = cast.type_name().map(|name| name.location)
                }
                Node::TypeName(name) if named == Some(name.location) => {}
                _ if let Some(subquery) = self.model.subquery(node) => self.subquery_runs(subquery, meeting)?,
                Node::FuncCall(call) => self.call_runs(call, meeting, freedom)?,
                Node::A_Const(_) => require_no_clock(node)?,
                _ if freedom == Freedom::Write => {}
                Node::TypeName(name)
                    if name
                        .names()
                        .iter()
                        .any(|word| NUMBERED.contains(&word.sval().unwrap_or_default())) =>
                {
                    narrow(meeting, Site::Main, "each cell numbers its catalogue in its own way")?;
                }
                _ => {}
            }
        }
        match self.tables.implicit.main {
            true => narrow(meeting, Site::Main, "an operator or a cast may need cell main"),
            false => Ok(()),
        }
    }

    pub(crate) fn call_runs(&self, call: &FuncCall, meeting: &mut Meeting, freedom: Freedom) -> Result<()> {
        let name = function_name(call);
        let function = self.facts.function(name);
        require_no_last_value(call)?;
        let is_random = function.is_standard && RANDOM.contains(&name);
        let needed = match function.is_volatile || self.facts.is_of_one_server(name) {
            true if is_random => Freedom::Random,
            true => Freedom::Write,
            false => Freedom::None,
        };
        require(freedom >= needed, &format!("{name}() has to run on one server"))?;
        let footprint = self.tables.calls.get(name).copied().unwrap_or_default();
        match footprint.and(Footprint::of_built_in(name)).main {
            true => narrow(meeting, Site::Main, &format!("{name}() needs cell main")).map_err(|refusal| {
                refusal.hint("Call it on the rows of a WITH query, or in another statement of the same transaction.")
            }),
            false => Ok(()),
        }
    }

    pub(crate) fn subquery_runs(&self, id: QueryId, meeting: &mut Meeting) -> Result<()> {
        self.step()?;
        let (query, placed) = (&self.model[id], self.query(id));
        if let Ok(placed) = placed.as_ref()
            && let Some(site) = meeting.site.and(placed.site).filter(|_| placed.site != Site::Split)
        {
            meeting.site = site;
            meeting.needs.add(placed.needs.clone());
        } else if self.can_feed(id) {
            meeting.needs.fed.insert(id);
        } else if meeting.site == Site::Split && !query.outer.is_empty() {
            meeting.needs.add(self.beside(id, &meeting.colocated)?.needs);
        } else {
            placed?;
            return Err(Refusal::new("a subquery reads other cells for each row"));
        }
        Ok(())
    }

    /// Whether a subquery can be answered once, before the query around it.
    pub(crate) fn can_feed(&self, id: QueryId) -> bool {
        let query = &self.model[id];
        let has_columns = matches!(query.role, Role::Exists) || !query.is(Trait::Open);
        query.outer.is_empty()
            && has_columns
            && (query.outer_ctes.is_empty() || query.locks() || self.query(id).is_ok())
    }
}

fn narrow(meeting: &mut Meeting, site: Site, otherwise: &str) -> Result<()> {
    meeting.site = meeting.site.and(site).ok_or_else(|| Refusal::new(otherwise))?;
    Ok(())
}

/// Only the server knows whether it is a time.
pub(crate) fn require_no_clock(node: Node<'_>) -> Result<()> {
    let is_now = matches!(node, Node::A_Const(constant) if matches!(constant.val(), Some(ConstValue::String(text)) if text.trim().eq_ignore_ascii_case("now")));
    require(!is_now, "'now' differs from cell to cell")
        .map_err(|refusal| refusal.hint("Write now(), or send a text as a parameter."))
}

pub(crate) fn require_no_last_value(call: &FuncCall) -> Result<()> {
    let name = function_name(call);
    require(
        !matches!(name, "lastval" | "currval"),
        &format!("each cell has its own {name}()"),
    )
    .map_err(|refusal| refusal.hint("Get the value with RETURNING, and send it as a parameter."))
}
