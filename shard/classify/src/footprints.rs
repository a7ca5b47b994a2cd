//! In which cells the code behind each name can run.

use std::collections::{HashMap, HashSet};

use synapse_shard_sql::{Broadcast, Distribution, Footprint, KeyType, Relation, Seed, Seeds, Shards, Tables};

use crate::reach::key;
use crate::{Code, Leaves, Use};

/// The code of a database.
#[derive(Debug, Default)]
pub struct Sources {
    /// Each name may come several times, with a part of its code.
    pub code: Vec<(Use, String, Code)>,
    /// A write of the first relation writes rows of the second that lie in the same cell.
    pub cascades: Vec<(String, String)>,
    /// The functions that have declared that they use only the shard of the statement that runs them.
    pub declared: HashSet<String>,
    /// The sharded tables that have a trigger with a transition table, each with that trigger's function.
    pub transitions: Vec<(String, String)>,
}

/// What code needs, and the types of the shard keys that it is seen to use.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Found {
    footprint: Footprint,
    key_types: u8,
    /// Whether the code may read a reference table. It then gets a footprint, although any cell suits it.
    has_reference: bool,
    seed: Seed,
}

impl Found {
    fn at(footprint: Footprint) -> Self {
        Found {
            footprint,
            ..Found::default()
        }
    }

    fn of_sharded(key_type: KeyType) -> Self {
        let footprint = Footprint {
            shards: Shards::All,
            ..Footprint::default()
        };
        Found {
            footprint,
            key_types: 1 << key_type as u8,
            ..Found::default()
        }
    }

    fn and(self, other: Self) -> Self {
        Found {
            footprint: self.footprint.and(other.footprint),
            key_types: self.key_types | other.key_types,
            has_reference: self.has_reference || other.has_reference,
            seed: self.seed.and(other.seed),
        }
    }

    /// Code that only uses the seed gets no footprint, which would say that it may read a table.
    fn note(mut self, how: Use, name: String, tables: &mut Tables) {
        let seed = std::mem::take(&mut self.seed);
        let (footprints, seeds) = match how {
            Use::Call => (&mut tables.calls, &mut tables.seeds.calls),
            Use::Read => (&mut tables.reads, &mut tables.seeds.reads),
            Use::Write => (&mut tables.writes, &mut tables.seeds.writes),
            Use::Implicit => {
                (tables.implicit, tables.seeds.implicit) = (self.footprint, seed);
                return;
            }
            Use::Login => return,
        };
        footprints.extend((self != Found::default()).then(|| (name.clone(), self.footprint)));
        seeds.extend((seed != Seed::default()).then_some((name, seed)));
    }
}

impl Sources {
    /// Notes the footprints of all names, by the relations that the tables have.
    pub fn note_footprints(&self, tables: &mut Tables) {
        let (of_rows, mut open) = (footprints_of_rows(tables), Vec::new());
        let mut users = HashMap::<(Use, String), Vec<(Use, &str)>>::new();
        for (how, name, code) in &self.code {
            open.push((*how, name.as_str(), own_footprint(code, &of_rows)));
            // Another cell would not keep it to the numbers that it has borrowed.
            if tables.loans.is_some() && draws_by_itself(code) {
                open.push((*how, name.as_str(), Found::at(Footprint::MAIN)));
            }
            for (used, word) in &code.uses {
                for used in [*used].into_iter().chain((*used == Use::Write).then_some(Use::Read)) {
                    users.entry((used, word.clone())).or_default().push((*how, name));
                }
            }
        }
        let is_reference = |relations: &[Relation]| {
            relations
                .iter()
                .any(|relation| relation.distribution == Distribution::Reference)
        };
        let references = tables.relations.iter().filter(|(_, relations)| is_reference(relations));
        open.extend(references.map(|(name, _)| (Use::Write, name.as_str(), Found::at(Footprint::BROADCASTS))));
        let whole = Found::at(Footprint {
            has_transition_table: true,
            ..Footprint::default()
        });
        let undeclared = self
            .transitions
            .iter()
            .filter(|(_, function)| !self.declared.contains(function));
        open.extend(undeclared.map(|(table, _)| (Use::Write, table.as_str(), whole)));
        for (source, target) in &self.cascades {
            users
                .entry((Use::Write, key(target)))
                .or_default()
                .push((Use::Write, source));
        }
        let mut footprints = HashMap::<_, Found>::new();
        while let Some((how, name, mut more)) = open.pop() {
            if how == Use::Call && self.declared.contains(name) {
                more.footprint.shards = more.footprint.shards.min(Shards::Own);
                more.footprint.has_transition_table = false;
            }
            let before = footprints.get(&(how, name)).copied().unwrap_or_default();
            if before.and(more) != before {
                footprints.insert((how, name), before.and(more));
                let users = users.get(&(how, key(name))).into_iter().flatten();
                open.extend(users.map(|(how, user)| (*how, *user, more)));
            }
        }
        // The text '5' has another shard than the number.
        tables.arguments.retain(|function, argument| {
            let used = footprints
                .get(&(Use::Call, function.as_str()))
                .map_or(0, |found| found.key_types);
            used & !Found::of_sharded(argument.key_type).key_types == 0
        });
        let owned = footprints
            .into_iter()
            .map(|((how, name), found)| (how, name.to_owned(), found));
        for (how, name, found) in Vec::from_iter(owned) {
            found.note(how, name, tables);
        }
    }
}

/// What a `DO` block does with the seed. No catalogue has its code.
pub(crate) fn seed_of(code: &Code, seeds: &Seeds) -> Seed {
    let of_word = |(how, word): &(Use, String)| match how {
        Use::Call => [Some(seeds.of_call(word)), None],
        Use::Write => [seeds.reads.get(word).copied(), seeds.writes.get(word).copied()],
        Use::Read | Use::Implicit | Use::Login => [seeds.reads.get(word).copied(), None],
    };
    code.uses
        .iter()
        .flat_map(of_word)
        .flatten()
        .fold(seeds.implicit, Seed::and)
}

/// What a word of a source needs if it names a table.
fn footprints_of_rows(tables: &Tables) -> HashMap<String, Found> {
    let mut footprints = HashMap::from(["notify", "listen"].map(|word| (word.to_owned(), Found::at(Footprint::MAIN))));
    for (name, relations) in &tables.relations {
        let found = footprints.entry(key(name)).or_default();
        for relation in relations {
            *found = found.and(match &relation.distribution {
                Distribution::View => Found::default(),
                Distribution::Reference => Found {
                    has_reference: true,
                    ..Found::default()
                },
                Distribution::Main => Found::at(Footprint::MAIN),
                Distribution::Tenant => Found::of_sharded(KeyType::Text),
                Distribution::Sharded(table) => Found::of_sharded(table.key_type),
            });
        }
    }
    footprints
}

/// A column's default has the triggers of its table, and does not count.
fn draws_by_itself(code: &Code) -> bool {
    code.own.has(Leaves::MOVES_SEQUENCE) && code.uses.iter().any(|(_, word)| word == "nextval")
}

fn changes_schema(code: &Code) -> bool {
    let is_verb = |word: &str| matches!(word, "create" | "alter" | "drop" | "grant" | "revoke");
    code.uses.iter().any(|(how, word)| *how != Use::Call && is_verb(word))
}

fn own_footprint(code: &Code, of_rows: &HashMap<String, Found>) -> Found {
    let own = Footprint {
        main: code.own.has(Leaves::HOLDS) && !code.own.has(Leaves::OPAQUE) || code.own.has(Leaves::CHANGES_ROLES),
        shards: match code.own.has(Leaves::OPAQUE) {
            true => Shards::All,
            false => Shards::None,
        },
        broadcast: match code.own.has(Leaves::OPAQUE) || code.own.has(Leaves::CHANGES_ROLES) || changes_schema(code) {
            true => Broadcast::Code,
            false => Broadcast::None,
        },
        has_transition_table: false,
    };
    let of_word = |(how, word): &(Use, String)| match how {
        Use::Call => Found {
            seed: Seed::of_built_in(word),
            ..Found::at(Footprint::of_built_in(word))
        },
        Use::Read | Use::Write | Use::Implicit | Use::Login => of_rows.get(word).copied().unwrap_or_default(),
    };
    code.uses.iter().map(of_word).fold(Found::at(own), Found::and)
}
