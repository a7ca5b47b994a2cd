//! Which code a name can run, also through triggers, views, policies, defaults and other functions.

use std::collections::{BTreeSet, HashMap};
use std::sync::Arc;

use serde::{Deserialize, Serialize};

use crate::{Code, CustomNames, Leaves};

/// The server ignores the rest of a name.
pub(crate) const NAME_BYTES_MAX: usize = 63;

/// How a statement comes to run code.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum Use {
    /// The code calls a function.
    Call,
    /// The code reads a relation, or makes a value of a type.
    Read,
    /// The code changes a relation's rows. That includes reading them.
    Write,
    /// Through an operator or a cast, which any query may have without naming it.
    Implicit,
    /// A `login` event trigger.
    Login,
}

/// What each name of the database may leave in a session. A name that is missing here may do anything.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reach {
    pub(crate) names: HashMap<(Use, String), Leaves>,
    /// The custom settings that any code sets or reads.
    pub(crate) settings: Arc<BTreeSet<String>>,
    /// The custom settings that any code sets for its transaction.
    pub(crate) local_settings: Arc<BTreeSet<String>>,
    /// The settings that any code may reset by a NULL.
    pub(crate) resettable: BTreeSet<Option<String>>,
    /// Whether a sequence has `CACHE`. `DISCARD SEQUENCES` would throw its numbers away.
    pub has_cached_sequence: bool,
    /// The [`Code::reads`] of all code. The catalogue sends them, behind all that the last release knows.
    #[serde(skip)]
    pub(crate) reads: CustomNames,
}

impl Reach {
    /// Follows the uses. Each name may come several times, with a part of its code.
    #[must_use]
    pub fn of(all: &[(Use, String, Code)]) -> Self {
        let (mut users, mut open) = (HashMap::<(Use, &str), Vec<usize>>::new(), Vec::new());
        for (at, (.., code)) in all.iter().enumerate() {
            open.push((at, code.own));
            for (how, name) in &code.uses {
                users.entry((*how, name)).or_default().push(at);
                if *how == Use::Write {
                    users.entry((Use::Read, name)).or_default().push(at);
                }
            }
        }
        let mut names = HashMap::<_, Leaves>::new();
        while let Some((at, more)) = open.pop() {
            let (how, name) = (all[at].0, key(&all[at].1));
            let leaves = names.entry((how, name.clone())).or_default();
            if !leaves.has(more) {
                *leaves |= more;
                let users = users.get(&(how, name.as_str())).into_iter().flatten();
                open.extend(users.map(|user| (*user, more)));
            }
        }
        let mut reads = CustomNames::None;
        all.iter().for_each(|(.., code)| reads.add(&code.reads));
        Reach {
            names,
            reads,
            settings: Arc::new(all.iter().flat_map(|(.., code)| code.settings.clone()).collect()),
            local_settings: Arc::new(all.iter().flat_map(|(.., code)| code.local_settings.clone()).collect()),
            resettable: all.iter().flat_map(|(.., code)| code.resettable.clone()).collect(),
            has_cached_sequence: false,
        }
    }

    pub(crate) fn get(&self, how: Use, name: &str) -> Option<Leaves> {
        let own = self.names.get(&(how, key(name))).copied();
        if how == Use::Write {
            return Some(self.get(Use::Read, name)? | own.unwrap_or_default());
        }
        own
    }
}

/// The last word of a name, in lower case. A scanned source has no more of a quoted name.
pub(crate) fn key(name: &str) -> String {
    let mut words = name.rsplit(|letter: char| !letter.is_alphanumeric() && letter != '_');
    let word = words.find(|word| !word.is_empty()).unwrap_or_default();
    word[..word.floor_char_boundary(NAME_BYTES_MAX)].to_lowercase()
}
