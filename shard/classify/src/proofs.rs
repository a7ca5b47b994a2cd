//! Which functions keep to the shard keys of their arguments, or of the row of their trigger or policy. Each statement of a body is
//! routed as a client's would be, with these in the place of parameters.
//!
//! A function can reach itself through a trigger. So all that look right are believed at first, and those that then have an obstacle
//! are dropped until none has.

use std::collections::{BTreeSet, HashMap};

use synapse_shard_sql::{Argument, By, Claims, Key, KeyType, Origin, POLICY, Route, Shards, Tables, Value};

use crate::Sources;
use crate::body::Body;

/// A key is followed through so many calls.
const CALLS_MAX: usize = 4;
/// An error shows so much of a statement.
const SHOWN_BYTES_MAX: usize = 200;

/// A function whose name no other has.
#[derive(Clone, Debug, Default)]
pub struct Routine {
    /// Its name.
    pub name: String,
    /// Its source.
    pub source: String,
    /// Its arguments, up to the first that a call gives no plain value.
    pub inputs: Vec<Input>,
    /// The schemas and names of the tables whose triggers call it.
    pub tables: Vec<(String, String)>,
    /// If it stands for the policies of its one table: the shard key, which its statements compare with `$1`.
    pub key_of_policy: Option<String>,
}

/// An argument of a [`Routine`].
#[derive(Clone, Debug)]
pub struct Input {
    /// It may be empty.
    pub name: String,
    /// `None` if it cannot be a shard key.
    pub key_type: Option<KeyType>,
    /// Whether some relation has a column of this name.
    pub is_column: bool,
}

struct Candidate<'a> {
    routine: &'a Routine,
    body: Body,
}

/// What the statements of a body need.
#[derive(Default)]
struct Finding<'a> {
    /// The arguments that are shard keys.
    inputs: BTreeSet<usize>,
    /// The first statement that may use other rows.
    unproven: Option<&'a str>,
    /// The first that does have another key.
    contradicts: Option<&'a str>,
    claims: Claims,
    /// The first that may give a unique key a value which needs a search.
    claiming: Option<&'a str>,
}

impl Sources {
    /// [`Sources::note_footprints`], with all that the bodies of these functions prove or contradict.
    pub fn note_proven_footprints(&mut self, routines: &[Routine], tables: &mut Tables) {
        self.note_footprints(tables);
        let uses_shards = |routine: &&Routine| {
            tables
                .calls
                .get(&routine.name)
                .is_some_and(|it| it.shards != Shards::None)
        };
        let parsed = |routine| {
            Some(Candidate {
                routine,
                body: Body::of(&routine.source)?,
            })
        };
        let mut candidates = Vec::from_iter(
            routines
                .iter()
                .filter(uses_shards)
                .filter_map(|it: &Routine| parsed(it)),
        );
        let users = tables.calls.values().filter(|it| it.shards != Shards::None).count();
        let gives_ids = candidates.len() < users || candidates.iter().any(|it| it.find(tables).claims == Claims::All);
        tables.code_gives_ids = gives_ids;
        let mut declared = tables.arguments.clone();
        for _ in 0..CALLS_MAX {
            for candidate in &candidates {
                self.believe(candidate, tables, &mut declared);
            }
        }
        while !candidates.is_empty() {
            self.note_footprints(tables);
            let wrong = Vec::from_iter(candidates.extract_if(.., |it| !self.holds(it, tables, &declared)));
            if wrong.is_empty() {
                break;
            }
            for Candidate { routine, .. } in wrong {
                self.proven.remove(&routine.name);
                tables.arguments.remove(&routine.name);
                tables.several_arguments.remove(&routine.name);
            }
            if candidates.is_empty() {
                self.note_footprints(tables);
            }
        }
    }

    /// A declaration goes for the keys that cannot be seen, and for no others.
    fn believe(&mut self, candidate: &Candidate<'_>, tables: &mut Tables, declared: &mut HashMap<String, Argument>) {
        let (name, mut finding) = (&candidate.routine.name, candidate.find(tables));
        if finding.contradicts.is_some() {
            self.declared.remove(name);
            declared.remove(name);
        }
        if !candidate.routine.tables.is_empty() {
            self.proven.insert(name.clone());
            return;
        }
        finding
            .inputs
            .extend(declared.get(name).map(|argument| argument.position));
        let argument = |position: &usize| {
            let Input { name, key_type, .. } = candidate.routine.inputs.get(*position)?.clone();
            Some(Argument {
                name,
                position: *position,
                key_type: key_type?,
            })
        };
        match finding
            .inputs
            .iter()
            .map(argument)
            .collect::<Option<Vec<_>>>()
            .as_deref()
        {
            None | Some([]) => {}
            Some([one]) => drop(tables.arguments.insert(name.clone(), one.clone())),
            Some(several) => {
                tables.arguments.remove(name);
                tables.several_arguments.insert(name.clone(), several.to_vec());
            }
        }
    }

    /// Notes why, if it does not.
    fn holds(&self, candidate: &Candidate<'_>, tables: &mut Tables, declared: &HashMap<String, Argument>) -> bool {
        let (name, finding) = (&candidate.routine.name, candidate.find(tables));
        let believed = BTreeSet::from_iter(tables.key_arguments(name).iter().map(|argument| argument.position));
        // No cell searches for the unique values of a deferred trigger.
        let unchecked = finding.claiming.filter(|_| self.deferred.contains(name));
        let Some(sql) = finding
            .contradicts
            .or(finding.unproven)
            .or(unchecked)
            .filter(|_| !declared.contains_key(name))
        else {
            return finding.inputs.is_subset(&believed);
        };
        let (code, sql) = match (&candidate.routine.key_of_policy, sql.split_once("= $1 AND ")) {
            (Some(_), Some((_, condition))) => (format!("{POLICY} {}", candidate.routine.tables[0].1), condition),
            _ => (format!("function {name}"), sql),
        };
        let cause = format!("{code} has {}", &sql[..sql.floor_char_boundary(SHOWN_BYTES_MAX)]);
        (tables.causes).extend((!self.declared.contains(name)).then(|| (name.clone(), cause)));
        false
    }
}

impl Candidate<'_> {
    fn find(&self, tables: &Tables) -> Finding<'_> {
        let fields = Vec::from_iter(self.routine.key_of_policy.iter().chain(&self.body.fields));
        let mut finding = Finding::default();
        for sql in &self.body.statements {
            let route = pg_raw_parse::parse(sql)
                .ok()
                .map(|tree| Route::of_body(&tree, sql, tables, &|names| self.variable(names, &fields)));
            let route = route.unwrap_or_else(Route::unparsed);
            let field = |key: &Key| match key.value {
                Value::Parameter(at) => fields.get(at).copied().filter(|_| !self.routine.tables.is_empty()),
                Value::Literal(_) | Value::Constant(_) => None,
            };
            let located = route.located.as_ref().filter(|located| {
                let mut all = located.sought.iter().map(|sought| (&sought.query, &sought.keys));
                all.all(|(query, keys)| {
                    !keys.is_empty()
                        && keys
                            .iter()
                            .all(|key| field(key).is_some_and(|it| self.leads_to(it, query, tables)))
                })
            });
            let route = located.map_or(&route, |located| &located.route);
            finding.claims = finding.claims.max(route.claims);
            if route.claims >= Claims::Given {
                finding.claiming.get_or_insert(sql);
            }
            if route.obstacle.is_some() || !route.tenants.names.is_empty() {
                finding.unproven.get_or_insert(sql);
            }
            for key in route.keys.iter().filter(|_| route.tenants.names.is_empty()) {
                let is_array = key.origin == Origin::Array;
                match (&key.value, field(key)) {
                    (Value::Parameter(at), None) if !is_array && self.is_input(*at, key.key_type) => {
                        finding.inputs.insert(*at);
                    }
                    (_, Some(column)) if !is_array && self.is_shard_key(column, key.key_type, tables) => {}
                    (Value::Constant(_), _) => drop(finding.contradicts.get_or_insert(sql)),
                    (Value::Parameter(_) | Value::Literal(_), _) => drop(finding.unproven.get_or_insert(sql)),
                }
            }
        }
        finding
    }

    /// The parameter that stands for a name. A trigger has no arguments, so its parameters are the fields of `NEW` and `OLD`.
    fn variable(&self, names: &[&str], fields: &[&String]) -> Option<usize> {
        let (
            Routine {
                name: function,
                inputs,
                tables,
                ..
            },
            hidden,
        ) = (self.routine, &self.body.hidden);
        match names {
            _ if let Some(key) = &self.routine.key_of_policy => {
                (names == [key] || names == [&tables[0].1, key]).then_some(0)
            }
            [row @ ("new" | "old"), field] if !tables.is_empty() => {
                let is_hidden = hidden.contains(*row) || hidden.contains(&format!("{row}.{}", field.to_lowercase()));
                fields.iter().position(|known| known == field).filter(|_| !is_hidden)
            }
            [name] => inputs.iter().position(|input| input.name == *name && !input.is_column),
            [own, name] if own == function && !hidden.contains(*own) => {
                inputs.iter().position(|input| input.name == *name)
            }
            _ => None,
        }
    }

    fn is_input(&self, at: usize, key_type: KeyType) -> bool {
        let hidden = &self.body.hidden;
        self.routine.inputs.get(at).is_some_and(|input| {
            input.key_type == Some(key_type)
                && !hidden.contains(&input.name.to_lowercase())
                && !hidden.contains(&format!("${}", at + 1))
        })
    }

    /// Whether each table of its triggers has this shard key.
    fn is_shard_key(&self, column: &str, key_type: KeyType, tables: &Tables) -> bool {
        self.routine.tables.iter().all(|(schema, name)| {
            let named = tables.relations.get(name).into_iter().flatten();
            let mut sharded = named
                .filter(|it| it.schema == *schema)
                .filter_map(|it| it.distribution.sharded());
            sharded.any(|table| table.key == column && table.key_type == key_type)
        })
    }

    /// Whether this column of each leads to the rows of this lookup, which then have the shard key of the trigger's row.
    fn leads_to(&self, column: &str, query: &str, tables: &Tables) -> bool {
        self.routine.tables.iter().all(|(schema, name)| {
            tables
                .locators
                .get(name)
                .into_iter()
                .flatten()
                .any(|locator| match &locator.by {
                    By::UniqueKey(own, _) | By::ForeignKey(own, _) => {
                        own == column && locator.schema == *schema && locator.query == query
                    }
                    By::Policy => false,
                })
        })
    }
}
