//! In which cells the code behind each name can run.

use std::collections::{HashMap, HashSet};

use synapse_shard_cut::{Broadcast, KeyType, Kind, Place, Relation, Shards, Tables};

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
    place: Place,
    key_types: u8,
    /// Whether it may read a reference table. It then gets a place, although any cell suits it.
    has_reference: bool,
}

impl Found {
    fn at(place: Place) -> Self {
        Found {
            place,
            ..Found::default()
        }
    }

    fn of_sharded(key_type: KeyType) -> Self {
        let place = Place {
            shards: Shards::All,
            ..Place::default()
        };
        Found {
            place,
            key_types: 1 << key_type as u8,
            has_reference: false,
        }
    }

    fn and(self, other: Self) -> Self {
        Found {
            place: self.place.and(other.place),
            key_types: self.key_types | other.key_types,
            has_reference: self.has_reference || other.has_reference,
        }
    }
}

impl Sources {
    /// Notes the places of all names, by the relations that the tables have.
    pub fn place(&self, tables: &mut Tables) {
        let (of_rows, mut open) = (places_of_rows(tables), Vec::new());
        let mut users = HashMap::<(Use, String), Vec<(Use, &str)>>::new();
        for (how, name, code) in &self.code {
            open.push((*how, name.as_str(), own_place(code, &of_rows)));
            for (used, word) in &code.uses {
                for used in [*used].into_iter().chain((*used == Use::Write).then_some(Use::Read)) {
                    users.entry((used, word.clone())).or_default().push((*how, name));
                }
            }
        }
        let is_reference = |relations: &[Relation]| relations.iter().any(|it| it.kind == Kind::Reference);
        let references = tables.relations.iter().filter(|(_, it)| is_reference(it));
        open.extend(references.map(|(name, _)| (Use::Write, name.as_str(), Found::at(Place::BROADCASTS))));
        let whole = Found::at(Place {
            has_transition_table: true,
            ..Place::default()
        });
        let undeclared = self.transitions.iter().filter(|(_, it)| !self.declared.contains(it));
        open.extend(undeclared.map(|(table, _)| (Use::Write, table.as_str(), whole)));
        for (source, target) in &self.cascades {
            users
                .entry((Use::Write, key(target)))
                .or_default()
                .push((Use::Write, source));
        }
        let mut places = HashMap::<_, Found>::new();
        while let Some((how, name, mut more)) = open.pop() {
            if how == Use::Call && self.declared.contains(name) {
                more.place.shards = more.place.shards.min(Shards::Own);
                more.place.has_transition_table = false;
            }
            let before = places.get(&(how, name)).copied().unwrap_or_default();
            if before.and(more) != before {
                places.insert((how, name), before.and(more));
                let users = users.get(&(how, key(name))).into_iter().flatten();
                open.extend(users.map(|(how, user)| (*how, *user, more)));
            }
        }
        // The text '5' has another shard than the number.
        tables.arguments.retain(|function, argument| {
            let used = places.get(&(Use::Call, function.as_str())).map_or(0, |it| it.key_types);
            used & !Found::of_sharded(argument.key_type).key_types == 0
        });
        for ((how, name), Found { place, .. }) in places {
            match how {
                Use::Call => drop(tables.calls.insert(name.to_owned(), place)),
                Use::Read => drop(tables.reads.insert(name.to_owned(), place)),
                Use::Write => drop(tables.writes.insert(name.to_owned(), place)),
                Use::Implicit => tables.implicit = place,
                Use::Login => {}
            }
        }
    }
}

/// What a word of a source needs if it names a table.
fn places_of_rows(tables: &Tables) -> HashMap<String, Found> {
    let mut places = HashMap::from(["notify", "listen"].map(|word| (word.to_owned(), Found::at(Place::MAIN))));
    for (name, relations) in &tables.relations {
        let found = places.entry(key(name)).or_default();
        for relation in relations {
            *found = found.and(match &relation.kind {
                Kind::View => Found::default(),
                Kind::Reference => Found {
                    has_reference: true,
                    ..Found::default()
                },
                Kind::Main => Found::at(Place::MAIN),
                Kind::Tenant => Found::of_sharded(KeyType::Text),
                Kind::Sharded(table) => Found::of_sharded(table.key_type),
            });
        }
    }
    places
}

fn changes_schema(code: &Code) -> bool {
    let is_verb = |word: &str| matches!(word, "create" | "alter" | "drop" | "grant" | "revoke");
    code.uses.iter().any(|(how, word)| *how != Use::Call && is_verb(word))
}

fn own_place(code: &Code, of_rows: &HashMap<String, Found>) -> Found {
    let own = Place {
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
        Use::Call => Found::at(Place::of_built_in(word)),
        Use::Read | Use::Write | Use::Implicit | Use::Login => of_rows.get(word).copied().unwrap_or_default(),
    };
    code.uses.iter().map(of_word).fold(Found::at(own), Found::and)
}
