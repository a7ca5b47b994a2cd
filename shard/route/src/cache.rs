//! Verdicts by text, bounded in bytes.

use std::sync::Arc;

use foldhash::HashMap;

use crate::fold::fold;
use crate::judge::judge;
use crate::{Catalog, Verdict};

/// Longer texts are not parsed: other clients of the thread would wait for tens of milliseconds.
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
    catalog: u64,
}

/// The verdicts that one thread knows.
#[derive(Debug, Default)]
pub struct Cache {
    catalog: Arc<Catalog>,
    version: u64,
    texts: Recent<Verdict>,
    statements: Recent<Statement>,
    key: Vec<u8>,
    parsed: u64,
}

impl Cache {
    /// Forgets all verdicts if the catalogue has another version now.
    pub fn follow(&mut self, version: u64, catalog: impl FnOnce() -> Arc<Catalog>) {
        if version != self.version {
            *self = Cache {
                catalog: catalog(),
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
            return Arc::new(Verdict::unparsed());
        }
        let folded = fold(text, &mut self.key).map_or(text, |()| &self.key);
        if let Some(known) = self.texts.get(folded).or_else(|| self.texts.get(text)) {
            return known;
        }
        self.parsed += 1;
        let verdict = Arc::new(judge(&String::from_utf8_lossy(text), &self.catalog));
        self.texts.put(
            if verdict.literals_matter { text } else { folded }.into(),
            Arc::clone(&verdict),
        );
        verdict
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
            *statement = self.statement(&statement.definition, lexing);
        }
    }

    #[cfg(test)]
    pub(crate) fn entries(&self) -> usize {
        self.texts.young.len() + self.texts.old.len()
    }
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
