//! In which cells the code behind each name can run.

use std::collections::{HashMap, HashSet};

use synapse_shard_cut::{Kind, Place, Shards, Tables};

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
        for (source, target) in &self.cascades {
            users
                .entry((Use::Write, key(target)))
                .or_default()
                .push((Use::Write, source));
        }
        let mut places = HashMap::<_, Place>::new();
        while let Some((how, name, mut more)) = open.pop() {
            if how == Use::Call && self.declared.contains(name) {
                more.shards = more.shards.min(Shards::Own);
            }
            let before = places.get(&(how, name)).copied().unwrap_or_default();
            if before.and(more) != before {
                places.insert((how, name), before.and(more));
                let users = users.get(&(how, key(name))).into_iter().flatten();
                open.extend(users.map(|(how, user)| (*how, *user, more)));
            }
        }
        for ((how, name), place) in places {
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
fn places_of_rows(tables: &Tables) -> HashMap<String, Place> {
    let mut places = HashMap::from(["notify", "listen"].map(|word| (word.to_owned(), Place::MAIN)));
    for (name, relations) in &tables.relations {
        let place = places.entry(key(name)).or_default();
        for relation in relations {
            match relation.kind {
                Kind::View => {}
                Kind::Main => place.main = true,
                Kind::Sharded(_) => place.shards = Shards::All,
            }
        }
    }
    places
}

fn own_place(code: &Code, of_rows: &HashMap<String, Place>) -> Place {
    let own = Place {
        main: code.own.has(Leaves::HOLDS) && !code.own.has(Leaves::OPAQUE) || code.own.has(Leaves::CHANGES_ROLES),
        shards: match code.own.has(Leaves::OPAQUE) {
            true => Shards::All,
            false => Shards::None,
        },
    };
    let of_word = |(how, word): &(Use, String)| match how {
        Use::Call => Place::of_built_in(word),
        Use::Read | Use::Write | Use::Implicit | Use::Login => of_rows.get(word).copied().unwrap_or_default(),
    };
    code.uses.iter().map(of_word).fold(own, Place::and)
}
