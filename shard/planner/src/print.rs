//! The texts that servers get for a plan. `engine/setup/sql/shard/queries.sql` has their functions.
//!
//! Each column of a fragment travels as the text of one array. So it has no number of a type, and fits servers of any version.

mod arrays;

use std::sync::Arc;

use serde::Deserialize;
use synapse_shard_sql::{Route, Tables, Text, literal};

use crate::place::Site;
use crate::plan::{Demand, Fragment, Plan};
use crate::refusal::{Refusal, Result, require};
use crate::rows::FragmentColumn;
use crate::sql::{Bit, Sql, column};
use arrays::as_arrays;

/// The protocol counts them in 16 bits.
const PARAMETERS_MAX: usize = 65_535;

/// What `synapse.form_of` says of a column.
#[derive(Clone, Debug, Deserialize)]
pub struct Form {
    /// The number of its type on that server.
    pub number: u32,
    /// The column's type with the modifier, once that is known.
    pub modified: Option<String>,
    /// Whether its type is a domain, which has no modifier of its own.
    pub is_domain: bool,
    name: String,
    /// The type of the array's elements. `None` if the values cannot be elements, and travel as texts.
    element: Option<String>,
    collation: Option<String>,
    /// Whether the type is PostgreSQL's own, and the collation deterministic.
    is_plain: bool,
    is_pseudo: bool,
}

/// Whether a cell holds rows of shards that it does not serve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "they answer the question")]
pub enum Strays {
    None,
    Some,
}

/// A text, and the columns of fragments that it reads.
#[derive(Clone, Debug, Default)]
pub struct Printed {
    /// The text.
    pub sql: String,
    /// The text takes these columns as parameters, behind the client's.
    pub parameters: Vec<FragmentColumn>,
    /// The text takes these columns from local settings, by [`FragmentColumn::setting`].
    pub settings: Vec<FragmentColumn>,
}

/// How a text gets the rows of fragments.
#[derive(Clone, Copy)]
enum Channel {
    /// The client has so many.
    Parameters(usize),
    Settings,
    /// The settings are made after the text has been planned.
    LaterSettings,
}

impl Form {
    /// Reads those of a fragment. `None` if the text is no such answer.
    #[must_use]
    pub fn all(json: &[u8]) -> Option<Vec<Self>> {
        serde_json::from_slice(json).ok()
    }

    /// The value of a column, from that of its array.
    fn value(&self, element: &str) -> String {
        let cast = format!("CAST({element} AS {})", self.modified.as_ref().unwrap_or(&self.name));
        // An outer join can have made a value NULL that the domain forbids.
        let value = match self.is_domain {
            true => format!("(SELECT {cast} WHERE pg_catalog.num_nulls({element}) OPERATOR(pg_catalog.=) 0)"),
            false => cast,
        };
        self.collation
            .iter()
            .fold(value, |value, collation| format!("{value} COLLATE {collation}"))
    }
}

fn names(count: usize) -> String {
    Vec::from_iter((0..count).map(column)).join(", ")
}

impl Plan {
    /// Whether the columns of its fragments fit behind so many parameters of the client.
    ///
    /// # Errors
    /// If they do not.
    pub fn fits_behind(&self, parameters: usize) -> Result<()> {
        let more = self.fragments.iter().map(|fragment| fragment.columns).sum::<usize>();
        let what = format!(
            "the statement has {parameters} parameters, the rows of its cells need {more} more, and a server takes {PARAMETERS_MAX}"
        );
        require(parameters + more <= PARAMETERS_MAX, &what)
            .map_err(|refusal| refusal.hint("Send a list as one array, as in id = ANY ($1)."))
    }

    /// The query for the forms of the next fragment that lacks them. Its row has [`Form::all`], and then each column.
    #[must_use]
    pub fn question(&self, parameters: usize) -> Option<Printed> {
        let fragment = self.fragments.iter().find(|it| it.forms.len() < it.columns)?;
        let sql = fragment.shape.as_ref().unwrap_or(&fragment.sql);
        let mut printed = self.print(sql, Channel::Parameters(parameters), Strays::None);
        let forms =
            Vec::from_iter((0..fragment.columns).map(|at| format!("synapse.form_of(synapse_part.{})", column(at))));
        printed.sql = format!(
            "SELECT pg_catalog.array_to_json(ARRAY[{}]), synapse_part.* \
             FROM (SELECT) AS synapse_row LEFT JOIN ({}) AS synapse_part ({}) ON false",
            forms.join(", "),
            printed.sql,
            names(fragment.columns)
        );
        Some(printed)
    }

    /// Takes the answer.
    ///
    /// # Errors
    /// If the plan does not hold for these types.
    pub fn hear(&mut self, forms: Vec<Form>) -> Result<()> {
        let fragment = self
            .fragments
            .iter_mut()
            .find(|fragment| fragment.forms.len() < fragment.columns)
            .ok_or_else(Refusal::spelling)?;
        require(
            forms.len() == fragment.columns,
            "a part has other columns than the endpoint has counted",
        )?;
        require(
            !forms.iter().any(|form| form.is_pseudo),
            "a value of the type record cannot leave its cell",
        )?;
        // A cell would compare it with its own numbers.
        require(
            fragment.site != Site::Session || !forms.iter().any(|form| matches!(&*form.name, "oid" | "oid[]")),
            "an OID of the catalogue would go to other cells, which have their own",
        )
        .map_err(|refusal| refusal.hint("Cast it to regclass or the like, which travels by its name."))?;
        for (at, demand) in &fragment.demands {
            let is_met = match demand {
                Demand::Number => matches!(&*forms[*at].name, "bigint" | "numeric" | "double precision"),
                Demand::PlainEquality => forms[*at].is_plain,
            };
            require(
                is_met,
                &format!("values of the type {} cannot be combined", forms[*at].name),
            )?;
        }
        fragment.forms = forms;
        Ok(())
    }

    /// Finds the shard keys of the fragments and of the final query.
    pub fn finish(&mut self, tables: &Tables) {
        let route = |plan: &Plan, sql: &Sql| {
            let sql = &plan.plain(sql);
            let tree = pg_raw_parse::parse(sql).ok();
            Arc::new(tree.map_or_else(Route::unparsed, |tree| {
                Route::of(&tree, Text { sql, literals: &[] }, Some(tables))
            }))
        };
        let unless = |plan: &Plan, needs_all: bool, sql: &Sql| match needs_all || plan.has_new_meanings {
            true => Arc::new(Route::unparsed()),
            false => route(plan, sql),
        };
        self.route = unless(self, self.divides_rows, &self.final_query);
        if self.needs_main {
            Arc::make_mut(&mut self.route)
                .main
                .get_or_insert_with(|| "this statement".to_owned());
        }
        for at in 0..self.fragments.len() {
            self.fragments[at].route = unless(self, self.fragments[at].needs_all, &self.fragments[at].sql);
        }
    }

    /// What runs in the place of the client's statement, which has so many parameters.
    #[must_use]
    pub fn final_query(&self, parameters: usize, strays: Strays) -> Printed {
        let channel = if self.is_copy {
            Channel::Settings
        } else {
            Channel::Parameters(parameters)
        };
        self.print(&self.final_query, channel, strays)
    }

    /// The final query, in which a write that is unproven notes its snapshot for `synapse.noted_snapshot`.
    #[must_use]
    pub fn noting_final_query(&self, parameters: usize, strays: Strays) -> Printed {
        let sql = self.noting_final_query.as_ref().unwrap_or(&self.final_query);
        self.print(sql, Channel::Parameters(parameters), strays)
    }

    /// The query within the final one, without a `DECLARE`, `COPY` or `CREATE TABLE` around it.
    #[must_use]
    pub fn inner_final_query(&self, parameters: usize) -> Printed {
        self.print(&self.inner_final_query, Channel::Parameters(parameters), Strays::None)
    }

    /// A fragment as a query of its own.
    #[must_use]
    pub fn fragment(&self, fragment: usize, parameters: usize, strays: Strays) -> Printed {
        self.print(&self.fragments[fragment].sql, Channel::Parameters(parameters), strays)
    }

    /// The statement that runs a fragment which writes. Its row has the arrays of what that returns.
    #[must_use]
    pub fn write(&self, fragment: usize, parameters: usize, strays: Strays, limit: usize) -> Printed {
        let (mut printed, fragment) = (self.fragment(fragment, parameters, strays), &self.fragments[fragment]);
        let rows = match fragment.columns {
            0 => "SELECT".to_owned(),
            _ => as_arrays(fragment, "TABLE synapse_written", limit),
        };
        printed.sql = format!("WITH synapse_written AS ({}) {rows}", printed.sql);
        printed
    }

    /// The statement that answers these fragments on one server, so with one snapshot. It has a row for each of their stages,
    /// with the arrays of that stage's fragments. No row is computed before it is asked for, and a fragment above `limit` bytes
    /// fails at once.
    #[must_use]
    pub fn answers(&self, fragments: &[usize], parameters: usize, strays: Strays, limit: usize) -> Printed {
        let mut fragments = Vec::from_iter(fragments.iter().map(|at| &self.fragments[*at]));
        fragments.sort_by_key(|fragment| fragment.stage);
        let stages = Vec::from_iter(fragments.chunk_by(|one, other| one.stage == other.stage));
        let width = |stage: &[&Fragment]| stage.iter().map(|fragment| fragment.columns).sum::<usize>();
        let (widest, mut printed) = (
            stages.iter().map(|stage| width(stage)).max().unwrap_or(0),
            Printed::default(),
        );
        let mut selects = Vec::new();
        for stage in stages {
            let mut from = Vec::new();
            for (at, fragment) in stage.iter().enumerate() {
                let channel = if fragment.site == Site::Session {
                    Channel::Parameters(parameters)
                } else {
                    Channel::LaterSettings
                };
                let own = self.print_into(&fragment.sql, channel, strays, &mut printed);
                from.push(format!("({}) AS synapse_part_{at}", as_arrays(fragment, &own, limit)));
            }
            selects.push(format!(
                "SELECT *{} FROM {}",
                ", NULL".repeat(widest - width(stage)),
                from.join(", ")
            ));
        }
        printed.sql = selects.join(" UNION ALL ");
        printed
    }

    pub(crate) fn plain(&self, sql: &Sql) -> String {
        self.print(sql, Channel::Settings, Strays::None).sql
    }

    fn print(&self, sql: &Sql, channel: Channel, strays: Strays) -> Printed {
        let mut printed = Printed::default();
        printed.sql = self.print_into(sql, channel, strays, &mut printed);
        printed
    }

    fn print_into(&self, sql: &Sql, channel: Channel, strays: Strays, printed: &mut Printed) -> String {
        let mut text = String::new();
        for bit in &sql.0 {
            match bit {
                Bit::Text(piece) => text.push_str(piece),
                Bit::Strays(piece) => text.extend((strays == Strays::Some).then_some(&**piece)),
                Bit::Type(fragment, at) => text.push_str(&self.fragments[*fragment].forms[*at].name),
                Bit::Rows(fragment, only) => text.push_str(&self.rows(*fragment, *only, channel, printed)),
            }
        }
        text
    }

    /// `unnest` stands in the list, because in `FROM` it would open a row into columns.
    fn rows(&self, fragment: usize, only: Option<usize>, channel: Channel, printed: &mut Printed) -> String {
        let (mut values, mut arrays) = (Vec::new(), Vec::new());
        for (at, form) in self.fragments[fragment]
            .forms
            .iter()
            .enumerate()
            .filter(|(at, _)| only.is_none_or(|wanted| wanted == *at))
        {
            let (own, name) = (FragmentColumn { fragment, at }, column(at));
            let list = match channel {
                Channel::Parameters(_) => &mut printed.parameters,
                Channel::Settings | Channel::LaterSettings => &mut printed.settings,
            };
            list.extend((!list.contains(&own)).then_some(own));
            let cast = |text: String| {
                format!(
                    "CAST({text} AS {}[])",
                    form.element.as_deref().unwrap_or("pg_catalog.text")
                )
            };
            let setting = || cast(format!("synapse.rows_of({})", literal(&own.setting())));
            let array = match channel {
                Channel::Parameters(before) => cast(format!(
                    "${}",
                    before + 1 + list.iter().take_while(|listed| **listed != own).count()
                )),
                Channel::Settings => setting(),
                Channel::LaterSettings => format!("(SELECT {})", setting()),
            };
            values.push(format!("{} AS {name}", form.value(&name)));
            arrays.push(format!("pg_catalog.unnest({array}) AS {name}"));
        }
        format!(
            "(SELECT {} FROM (SELECT {}) AS synapse_arrays)",
            values.join(", "),
            arrays.join(", ")
        )
    }
}
