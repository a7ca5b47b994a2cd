//! A view stays by its name, with its owner's rights, or its text takes its place.

use synapse_shard_sql::Tables;

use crate::facts::{Facts, RelationFacts, Storage};
use crate::model::{Model, STATEMENT, Source};
use crate::place::{Needs, Placed, Placer, Site};
use crate::refusal::{Refusal, Result, require};
use crate::resolve::resolve;
use crate::text::parse;

/// Views can form a cycle, which only the server's rewriter refuses.
pub(crate) const NESTING_MAX: usize = 32;

fn with_model<T>(text: &str, facts: &Facts, tables: &Tables, work: impl FnOnce(&Model<'_>) -> Result<T>) -> Result<T> {
    let tree = parse(text)?;
    let statement = tree.stmts().next().ok_or_else(Refusal::spelling)?;
    work(&resolve(statement, facts, tables)?)
}

/// Whether a relation shows rows that `main` lacks.
pub(crate) fn is_beyond_main(relation: &RelationFacts, facts: &Facts, tables: &Tables, depth: usize) -> Result<bool> {
    match &relation.storage {
        Storage::Sharded { .. } | Storage::Tenant { .. } => Ok(true),
        Storage::Catalog | Storage::Main | Storage::Reference => Ok(false),
        Storage::View { text, .. } => with_model(text, facts, tables, |model| {
            require(depth < NESTING_MAX, "views nest deeper than 32 levels")?;
            model.items.iter().try_fold(false, |any, item| match item.source {
                Source::Table(below) => Ok(is_beyond_main(below, facts, tables, depth + 1)? || any),
                Source::Query(_) | Source::Cte(_) | Source::Function => Ok(any),
            })
        }),
    }
}

/// Where a view can be read by its name. Nothing within it can be edited then.
pub(crate) fn place(view: &RelationFacts, text: &str, facts: &Facts, tables: &Tables) -> Result<Placed> {
    let is_beyond_main = is_beyond_main(view, facts, tables, 0)?;
    with_model(text, facts, tables, |model| {
        let placed = Placer::new(model, facts, tables).query(STATEMENT).and_then(|placed| {
            require(placed.needs.fed.is_empty(), "a subquery reads other cells")?;
            let needs = Needs::default();
            Ok(Placed { needs, ..placed })
        });
        match placed {
            Err(why) if is_beyond_main => Err(Refusal::new(format!(
                "the view {} has other rights than its reader, and no cell can answer it alone: {}",
                view.name, why.what
            ))
            .hint("Make it a security_invoker view, or let this role read its tables.")),
            Err(_) => Ok(Placed {
                site: Site::Main,
                ..Placed::default()
            }),
            placed => placed,
        }
    })
}
