//! The values by which one statement names its rows, and the queries that look for them.

use std::hash::{DefaultHasher, Hash, Hasher};

use synapse_shard_map::{Place, Rows, Shard, ShardSet};
use synapse_shard_relay::Bound;
use synapse_shard_router::Values;
use synapse_shard_sql::Located;

use super::Guesses;
use crate::others::kept;

/// A statement with more values hardly belongs to one tenant.
const VALUES_MAX: usize = 200;

#[derive(Clone, Debug)]
pub(crate) struct Wanted {
    /// A `FROM` with the shard of each row that has one of the values.
    found: String,
    parameters: Vec<String>,
    /// A digest of each value with its table.
    pub(super) rows: Vec<u64>,
    /// How many tables have a policy instead.
    pub(super) policies: usize,
}

/// A cell's answer to [`Wanted::lookup`].
#[derive(Clone, Debug)]
pub(super) struct Seen {
    pub(super) rows: Rows,
    /// The moves and the commits over cells that its snapshot shows.
    pub(super) since: String,
}

impl Wanted {
    /// `None` unless all values can be read.
    pub(super) fn of(located: &Located, values: &Values<'_>) -> Option<Self> {
        let (mut queries, mut parameters, mut rows, mut policies) = (Vec::new(), Vec::new(), Vec::new(), 0);
        for sought in &located.sought {
            let Some(key) = sought.keys.first() else {
                queries.push(sought.query.clone());
                policies += 1;
                continue;
            };
            let texts = values.texts(&located.route, &sought.keys)?;
            rows.extend(texts.iter().map(|text| digest(&(&sought.query, text))));
            let (number, of_type) = (parameters.len() + 1, key.key_type.sql());
            let (compared, parameter) = match sought.is_list() || texts.is_empty() {
                true => (format!("ANY (${number}::{of_type}[])"), array(texts.iter())),
                false => (format!("${number}::{of_type}"), texts.into_iter().next()?),
            };
            queries.push(format!("{} OPERATOR(pg_catalog.=) {compared}", sought.query));
            parameters.push(parameter);
        }
        (rows.len() <= VALUES_MAX).then(|| Wanted {
            found: format!("({}) AS found (shard)", queries.join(" UNION ALL ")),
            parameters,
            rows,
            policies,
        })
    }

    /// How many rows a lookup gives if each value has one.
    pub(super) fn count(&self) -> usize {
        self.rows.len() + self.policies
    }

    pub(super) fn digest(&self) -> u64 {
        digest(&(&self.found, &self.rows))
    }

    pub(super) fn guess(&self, guesses: &Guesses) -> Option<Place> {
        let shards = self.rows.iter().map(|row| guesses.get(*row)).collect::<Option<_>>();
        let (shards, count) = (shards.filter(|_| self.policies == 0)?, self.count());
        Some(Place { shards, count })
    }

    /// Only a single shard says where each of the rows is.
    pub(super) fn note(&self, guesses: &Guesses, place: Option<Place>) {
        let whole = place.filter(|place| place.count == self.count() && place.shards.count() == 1);
        for row in &self.rows {
            match whole.and_then(|place| place.shards.iter().next()) {
                Some(shard) => guesses.put(*row, shard),
                None => guesses.forget(*row),
            }
        }
    }

    pub(super) fn lookup(&self) -> Bound {
        let sql = format!(
            "SELECT ARRAY(SELECT shard FROM {}), synapse.served(), synapse.common_commits()",
            self.found
        );
        self.bound(&sql, &[])
    }

    /// Fails unless the rows are in this place. `since` is empty for a guess. A setting is the same in all snapshots.
    pub(super) fn guard(&self, place: Place, since: &str) -> Option<Bound> {
        let [shards, count, since_at] = [1, 2, 3].map(|at| self.parameters.len() + at);
        let is_there = format!("shard OPERATOR(pg_catalog.=) ANY (${shards}::pg_catalog.int4[])");
        let sql = format!(
            "SELECT synapse.miss_rows(${since_at}, pg_catalog.bool_or(NOT {is_there})) FROM {} \
             HAVING pg_catalog.count(*) OPERATOR(pg_catalog.<>) ${count}::pg_catalog.int8 OR pg_catalog.bool_or(NOT {is_there})",
            self.found
        );
        let further = [&array(place.shards.iter()), &place.count.to_string(), since];
        (!self.parameters.is_empty()).then(|| self.bound(&sql, &further))
    }

    fn bound(&self, sql: &str, further: &[&str]) -> Bound {
        let values = self
            .parameters
            .iter()
            .map(String::as_str)
            .chain(further.iter().copied());
        kept(sql, &Vec::from_iter(values.map(str::as_bytes)))
    }
}

impl Seen {
    pub(super) fn of(row: &[Option<&str>]) -> Option<Self> {
        let [Some(shards), Some(serves), Some(since)] = row else {
            return None;
        };
        let shards = shards.split(['{', ',', '}']).filter(|shard| !shard.is_empty());
        let found = shards.map(|shard| shard.parse().ok().map(Shard));
        Some(Seen {
            rows: Rows {
                found: found.collect::<Option<_>>()?,
                serves: ShardSet::of_bits(serves),
            },
            since: (*since).to_owned(),
        })
    }
}

fn array(elements: impl Iterator<Item = impl ToString>) -> String {
    let quoted = |text: String| format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\""));
    let elements = Vec::from_iter(elements.map(|element| quoted(element.to_string())));
    format!("{{{}}}", elements.join(","))
}

fn digest(value: &impl Hash) -> u64 {
    let mut hasher = DefaultHasher::new();
    value.hash(&mut hasher);
    hasher.finish()
}
