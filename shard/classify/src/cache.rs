//! Verdicts by text, bounded in bytes.

use std::sync::{Arc, OnceLock};

use foldhash::HashMap;
use synapse_shard_buffers::Share;

use crate::fold::{Lists, fold};
use crate::judge::{judge, unparsed};
use crate::leaves::LARGE_OBJECT_WRITERS;
use crate::{Catalog, Freshness, Leaves, SessionEffect, Use, Verdict};

/// Longer texts are not parsed: a tree takes up to two hundred times the memory of its text.
const PARSED_BYTES_MAX: usize = 512 << 10;
/// The size of one generation of a map.
const GENERATION_BYTES: usize = 2 << 20;
/// What an entry takes besides its text.
const ENTRY_BYTES: usize = 200;

/// The settings of a session that change where a literal ends.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Lexing {
    /// `standard_conforming_strings` is off.
    pub backslash_escapes: bool,
    /// The client's encoding has ASCII bytes within characters, as SJIS has.
    pub ascii_within_characters: bool,
}

impl Lexing {
    fn can_read(self, text: &[u8]) -> bool {
        text.len() <= PARSED_BYTES_MAX
            && !(self.backslash_escapes && text.contains(&b'\\'))
            && (!self.ascii_within_characters || text.is_ascii())
    }
}

/// A statement of the extended protocol. All clients that prepare the same one share it.
#[derive(Debug)]
pub struct Statement {
    /// A digest of the definition.
    pub id: u128,
    /// The text, its terminator and the types of its parameters, as they stand in `Parse`.
    pub definition: Arc<[u8]>,
    /// What it does.
    pub verdict: Arc<Verdict>,
    /// Whether it may have a literal like `'now'`, which gets its value when the statement is prepared.
    pub reads_clock: bool,
    /// What its definition takes of the clients' memory, once a client has prepared it.
    pub memory: OnceLock<Arc<Share>>,
    catalog: u64,
}

/// A text that is to be parsed on another thread, so that no other client waits for it.
#[derive(Debug)]
pub struct LongText {
    text: Vec<u8>,
    catalog: Arc<Catalog>,
    freshness: Freshness,
    version: u64,
}

impl LongText {
    /// The grammar takes a few milliseconds at most for a shorter one.
    pub const BYTES_MIN: usize = 8 << 10;

    /// Parses it. The result goes to [`Cache::learn`].
    #[must_use]
    pub fn judge(&self) -> Verdict {
        judge(&String::from_utf8_lossy(&self.text), &self.catalog, self.freshness)
    }
}

/// The verdicts that one thread knows.
#[derive(Debug, Default)]
pub struct Cache {
    catalog: Arc<Catalog>,
    freshness: Freshness,
    version: u64,
    texts: Recent<Verdict>,
    statements: Recent<Statement>,
    key: Vec<u8>,
    parsed: u64,
}

impl Cache {
    /// Forgets all verdicts if the catalogue has another version now.
    pub fn follow(&mut self, version: u64, catalog: impl FnOnce() -> (Arc<Catalog>, Freshness)) {
        if version != self.version {
            let (catalog, freshness) = catalog();
            *self = Cache {
                catalog,
                freshness,
                version,
                parsed: self.parsed,
                ..Cache::default()
            };
        }
    }

    /// How many texts the grammar has read since the last call.
    pub fn take_parsed(&mut self) -> u64 {
        std::mem::take(&mut self.parsed)
    }

    /// The verdict on a text.
    pub fn verdict(&mut self, text: &[u8], lexing: Lexing) -> Arc<Verdict> {
        if !lexing.can_read(text) {
            return Arc::new(unparsed(text, &self.catalog));
        }
        self.known(text).unwrap_or_else(|| {
            let verdict = judge(&String::from_utf8_lossy(text), &self.catalog, self.freshness);
            self.keep(text, verdict)
        })
    }

    fn known(&mut self, text: &[u8]) -> Option<Arc<Verdict>> {
        let folded = self.fold(text).and_then(|()| self.texts.get(&self.key));
        // A text without literals is the key of the same text with comments.
        let shared = folded.filter(|verdict| !verdict.literals_matter);
        shared.or_else(|| self.texts.get(text))
    }

    fn fold(&mut self, text: &[u8]) -> Option<()> {
        let lists = self.catalog.tables.as_ref().map_or(Lists::Short, |_| Lists::Whole);
        fold(text, lists, &mut self.key)
    }

    fn keep(&mut self, text: &[u8], verdict: Verdict) -> Arc<Verdict> {
        let folded = self.fold(text).filter(|()| !verdict.literals_matter);
        let verdict = Arc::new(verdict);
        self.parsed += 1;
        self.texts
            .put(folded.map_or(text, |()| &self.key).into(), Arc::clone(&verdict));
        verdict
    }

    /// The work that [`Cache::verdict`] would have with this text, if any.
    pub fn long_text(&mut self, text: &[u8], lexing: Lexing) -> Option<LongText> {
        (lexing.can_read(text) && self.known(text).is_none()).then(|| LongText {
            text: text.to_vec(),
            catalog: Arc::clone(&self.catalog),
            freshness: self.freshness,
            version: self.version,
        })
    }

    /// Keeps the verdict on a long text, unless the catalogue has changed meanwhile.
    pub fn learn(&mut self, long: &LongText, verdict: Verdict) {
        if long.version == self.version {
            self.keep(&long.text, verdict);
        }
    }

    /// What a function call of the protocol may leave. It names its function by a number.
    #[must_use]
    pub fn of_function_call(&self, function: u32) -> Vec<SessionEffect> {
        let known = LARGE_OBJECT_WRITERS.iter().find(|(_, oid)| *oid == function);
        let own = known.map_or(Leaves::NOTHING, |(name, _)| Leaves::of_built_in(name));
        self.catalog.session_effects(own | Leaves::UNKNOWN | Leaves::DRAWS)
    }

    /// What code may leave that is newer than the verdict on its statement.
    #[must_use]
    pub fn of_new_code(&self) -> Vec<SessionEffect> {
        self.catalog.session_effects(Leaves::UNKNOWN)
    }

    /// What the `login` event triggers may have left.
    #[must_use]
    pub fn of_login(&self) -> Vec<SessionEffect> {
        self.catalog
            .session_effects(self.catalog.leaves(Use::Login, "").unwrap_or_default() | Leaves::UNKNOWN)
    }

    /// The statement with this definition.
    pub fn statement(&mut self, definition: &[u8], lexing: Lexing) -> Arc<Statement> {
        let is_shared = lexing.can_read(definition);
        if is_shared && let Some(known) = self.statements.get(definition) {
            return known;
        }
        let text = definition.split(|byte| *byte == 0).next().unwrap_or_default();
        let digest = blake3::hash(definition);
        let statement = Arc::new(Statement {
            id: u128::from_le_bytes(*digest.as_bytes().first_chunk().expect("a digest has 32 bytes")),
            definition: definition.into(),
            verdict: self.verdict(text, lexing),
            reads_clock: reads_clock(text),
            memory: OnceLock::new(),
            catalog: self.version,
        });
        if is_shared {
            self.statements
                .put(Arc::clone(&statement.definition), Arc::clone(&statement));
        }
        statement
    }

    /// Judges a statement again if the catalogue has changed since it was prepared.
    pub fn refresh(&mut self, statement: &mut Arc<Statement>, lexing: Lexing) {
        if statement.catalog != self.version {
            let judged = self.statement(&statement.definition, lexing);
            if let Some(share) = statement.memory.get() {
                judged.memory.get_or_init(|| Arc::clone(share));
            }
            *statement = judged;
        }
    }

    #[cfg(test)]
    pub(crate) fn entries(&self) -> usize {
        self.texts.young.len() + self.texts.old.len()
    }
}

fn reads_clock(text: &[u8]) -> bool {
    memchr::memchr_iter(b'\'', text).any(|quote| {
        let begins_with = |word: &str| {
            text.get(quote + 1..=quote + word.len())
                .is_some_and(|start| start.eq_ignore_ascii_case(word.as_bytes()))
        };
        ["now", "today", "tomorrow", "yesterday"].into_iter().any(begins_with)
    })
}

/// A map in two generations. What nobody has used for a whole generation goes.
#[derive(Debug)]
struct Recent<T> {
    young: HashMap<Arc<[u8]>, Arc<T>>,
    old: HashMap<Arc<[u8]>, Arc<T>>,
    young_bytes: usize,
}

impl<T> Default for Recent<T> {
    fn default() -> Self {
        Recent {
            young: HashMap::default(),
            old: HashMap::default(),
            young_bytes: 0,
        }
    }
}

impl<T> Recent<T> {
    fn get(&mut self, key: &[u8]) -> Option<Arc<T>> {
        if let Some(value) = self.young.get(key) {
            return Some(Arc::clone(value));
        }
        let (key, value) = self.old.remove_entry(key)?;
        self.put(key, Arc::clone(&value));
        Some(value)
    }

    fn put(&mut self, key: Arc<[u8]>, value: Arc<T>) {
        if self.young_bytes >= GENERATION_BYTES {
            (self.old, self.young_bytes) = (std::mem::take(&mut self.young), 0);
        }
        self.young_bytes += key.len() + ENTRY_BYTES;
        self.young.insert(key, value);
    }
}
