//! Reads the words of a source in SQL or PL/pgSQL.
//!
//! State needs certain words, so a source without them has none to keep. A wrong hit costs a round trip, in which the server tells
//! the truth. No client's isolation rests on this file: a connection that has run any such code is cleaned.

use std::collections::BTreeSet;

use memchr::memmem;
use synapse_shard_sql::{Events, Token, TokenKind};

use crate::body::Body;
use crate::leaves::{INTERPRETING, LARGE_OBJECT_WRITERS};
use crate::reach::{NAME_BYTES_MAX, key};
use crate::{CustomNames, Leaves, Use};

/// How far behind `set` a text that is not parsed is read.
const WINDOW_BYTES: usize = 300;
/// How many such places of one text are read.
const WINDOWS_MAX: usize = 256;

/// What a piece of code does by itself, and what it names.
#[derive(Debug, Default)]
pub struct Code {
    pub(crate) own: Leaves,
    pub(crate) uses: BTreeSet<(Use, String)>,
    /// The custom settings that it sets or reads, like `app.tenant`. The server cannot list these.
    pub settings: BTreeSet<String>,
    /// The custom settings that the code sets for its transaction.
    pub(crate) local_settings: BTreeSet<String>,
    /// The custom settings that it reads in a way that tells `''` from a missing one.
    pub reads: CustomNames,
    /// The settings that [`Leaves::MAY_RESET`] is about. `None` for one whose name is computed.
    pub(crate) resettable: BTreeSet<Option<String>>,
    /// What the grammar says that it names. Only footprints go by that.
    pub(crate) body: Option<Body>,
    /// The writes that run it, if it belongs to a relation.
    pub(crate) events: Events,
}

impl Code {
    /// Reads a source.
    #[must_use]
    pub fn scan(source: &str) -> Self {
        let (source, mut code) = (source.to_lowercase(), Code::default());
        code.read(&without_comments(&source));
        // The server cuts a long name, and that can change its last word.
        for quoted in source
            .split('"')
            .skip(1)
            .step_by(2)
            .filter(|name| name.len() > NAME_BYTES_MAX)
        {
            let name = &quoted[..quoted.floor_char_boundary(NAME_BYTES_MAX)];
            code.uses.extend([Use::Write, Use::Call].map(|how| (how, key(name))));
        }
        // Unicode escapes hide a name.
        if source.contains("u&\"") {
            code.own |= Leaves::OPAQUE;
        }
        // With these, what looks like a comment may be in a literal.
        let quotes = |after: &str| !after.starts_with(|letter: char| letter.is_ascii_digit());
        if source.contains('\\') || source.split('$').skip(1).any(quotes) {
            code.read(&source);
        }
        code
    }

    /// Reads a source in another language. No statement cleans the variables that PL/Python and PL/Perl share in a session.
    #[must_use]
    pub fn scan_other_language(source: &str) -> Self {
        let mut words = source.split(|letter: char| !letter.is_alphanumeric() && letter != '_');
        let shares = words.any(|word| matches!(word, "GD" | "_SHARED"));
        Code::scan(source).with(Leaves::OPAQUE | if shares { Leaves::PINS } else { Leaves::NOTHING })
    }

    /// Reads only the places that may change a custom setting, in a text or a value of any size and encoding.
    #[must_use]
    pub fn skim(bytes: &[u8]) -> Self {
        let mut places = memchr::memchr2_iter(b's', b'S', bytes).filter(|at| may_set(&bytes[*at..]));
        let mut code = Code::default();
        for at in places.by_ref().take(WINDOWS_MAX) {
            code.read(&String::from_utf8_lossy(&bytes[at..bytes.len().min(at + WINDOW_BYTES)]).to_lowercase());
        }
        if places.next().is_some() {
            code.own |= Leaves::PINS;
        }
        code
    }

    /// Code of which the server has recorded that it uses this name.
    #[must_use]
    pub fn using(how: Use, name: &str) -> Self {
        let mut code = Code::default();
        code.names(how, name);
        code
    }

    /// Adds what its source does not show.
    #[must_use]
    pub fn with(mut self, more: Leaves) -> Self {
        self.own |= more;
        self
    }

    /// These are its [`Code::reads`], whatever its source shows.
    #[must_use]
    pub fn reading(self, reads: CustomNames) -> Self {
        Code { reads, ..self }
    }

    /// Only these writes of its relation run it.
    #[must_use]
    pub fn on(self, events: Events) -> Self {
        Code { events, ..self }
    }

    /// Adds what the grammar makes of its source.
    #[must_use]
    pub fn parsed(mut self, source: &str) -> Self {
        self.body = Body::of(source);
        self
    }

    /// Takes back what only a word in a string has suggested, as in `action := 'create'`. Few sources have to be parsed for that.
    #[must_use]
    pub fn without_false_state(mut self, source: &str) -> Self {
        let state = Leaves::SETS | Leaves::HOLDS | Leaves::UNREAD;
        let is_cause = |(how, word): &(Use, String)| {
            matches!(&**word, "set_config" | "pg_settings")
                || *how == Use::Call && Leaves::of_built_in(word).is_stateful()
        };
        if self.own != self.own.without(state)
            && !self.uses.iter().any(is_cause)
            && !["pg_temp", "u&\""]
                .iter()
                .any(|sign| source.to_lowercase().contains(sign))
            && Body::of(source).is_some()
        {
            self.own = self.own.without(state);
        }
        self
    }

    /// Whether the code leaves state that the server cannot list.
    #[must_use]
    pub fn pins(&self) -> bool {
        self.own.has(Leaves::PINS)
    }

    fn names(&mut self, how: Use, name: &str) {
        if how == Use::Call {
            self.own |= Leaves::of_built_in(name);
        }
        self.uses.insert((how, key(name)));
    }

    fn mentions(&mut self, setting: &str, does: Leaves) {
        self.own |= does;
        if setting == "seed" && does == Leaves::SETS {
            self.names(Use::Call, "setseed");
        } else if setting.contains('.') && !is_computed(setting) {
            self.settings.insert(setting.to_owned());
        }
    }

    fn sets_locally(&mut self, setting: &str) {
        self.own |= if is_computed(setting) {
            Leaves::SETS_UNNAMED
        } else {
            Leaves::SETS_LOCALLY
        };
        self.local_settings
            .extend(setting.contains('.').then(|| setting.to_owned()));
    }

    fn read(&mut self, source: &str) {
        let spaced = spaced(source);
        let words: Vec<&str> = spaced.split_whitespace().collect();
        let has = |any: &[&str]| words.iter().any(|word| any.contains(word));
        let writes = has(&["insert", "update", "delete", "merge", "truncate", "copy"]);
        let (is_dynamic, has_set_clause) = (has(&["execute"]), has(&["update", "alter"]));
        let mut in_update = false;
        for (at, word) in words.iter().enumerate() {
            let (name, rest) = (word.rsplit('.').next().unwrap_or_default(), &words[at + 1..]);
            if !(in_update && name == "set") {
                self.own |= for_transaction(name, rest);
            }
            if name == "set_config" {
                self.may_reset(rest);
            }
            match (name, rest) {
                ("update" | ";" | "then" | "loop", _) => in_update = name == "update",
                ("set", ["local", setting, ..]) => self.sets_locally(setting),
                ("set", ["local" | "constraints", ..]) => {}
                ("set", [column, ..]) if std::mem::take(&mut in_update) && !column.contains('.') => {}
                ("set" | "reset", ["session", setting, ..] | [setting, ..]) => {
                    // `'SET ' || name` may also be a part of an `UPDATE`, and `cannot set %` one of a message.
                    let begins = matches!(words[..at], [.., "'" | ";" | "(" | "execute"]) && !has_set_clause;
                    if is_dynamic && is_computed(setting) && (setting.contains('.') || begins) {
                        self.own |= Leaves::PINS;
                    }
                    self.mentions(setting, Leaves::SETS);
                }
                ("pg_settings", _) if in_update => self.own |= Leaves::SETS,
                _ if word.starts_with("pg_temp") => self.own |= Leaves::HOLDS,
                _ => self.word(name, rest),
            }
            self.reads.add(&names_read(&words[..at], name, rest));
            if changes_roles(&words[at..]) {
                self.own |= Leaves::CHANGES_ROLES;
            }
            if explains_table(&words[at..]) {
                self.own |= Leaves::EXPLAINS_TABLE;
            }
            self.names(if writes { Use::Write } else { Use::Read }, name);
            if rest.first() == Some(&"(") {
                self.names(Use::Call, name);
            }
        }
    }

    /// Looks at the arguments of `set_config`.
    fn may_reset(&mut self, arguments: &[&str]) {
        let (setting, value) = match arguments {
            ["(", "'", setting, "'", value @ ..] if value.first() != Some(&"|") => (Some(*setting), value),
            ["(", value @ ..] => (None, value),
            _ => return,
        };
        let mut words = value.iter().take_while(|word| **word != ")");
        let is_literal = setting.is_some() && words.next() == Some(&"'") && !words.any(|word| *word == "|");
        if !is_literal {
            self.own |= Leaves::MAY_RESET;
            self.resettable.insert(setting.map(str::to_owned));
        }
    }

    fn word(&mut self, word: &str, rest: &[&str]) {
        match (word, rest) {
            ("set_config", ["(", "'", setting, "'", next, ..]) if is_local(rest) && *next != "|" => {
                self.sets_locally(setting)
            }
            ("set_config", _) if is_local(rest) => self.own |= Leaves::SETS_UNNAMED,
            ("set_config", ["(", "'", setting, "'", next, ..]) if *next != "|" && !is_computed(setting) => {
                self.mentions(setting, Leaves::SETS);
            }
            ("set_config", ["(", ..]) | ("load", ["'", _, "'", ..]) => self.own |= Leaves::PINS,
            ("current_setting", ["(", "'", setting, "'", ..]) | ("show", [setting, ..]) => {
                self.mentions(setting, Leaves::READS_SESSION);
            }
            ("current_user" | "current_role" | "user" | "current_schema", _) => self.own |= Leaves::READS_SESSION,
            ("nextval" | "setval" | "restart", _) => self.own |= Leaves::MOVES_SEQUENCE,
            ("execute", _) => self.own |= Leaves::OPAQUE,
            ("truncate", _) => self.own |= Leaves::TRUNCATES,
            ("cluster", _) if rest.contains(&"using") => self.own |= Leaves::MARKS_INDEX,
            ("create" | "listen" | "unlisten" | "prepare" | "deallocate" | "discard", _)
            | ("into", ["temp" | "temporary", ..])
            | ("with", ["hold", ..]) => self.own |= Leaves::HOLDS,
            _ => {}
        }
    }
}

/// What a change of a setting means for the rest of its transaction, be it local or not.
fn for_transaction(verb: &str, rest: &[&str]) -> Leaves {
    let (setting, resets) = match (verb, rest) {
        ("set", ["local" | "session", setting, value @ ..] | [setting, value @ ..]) => {
            (*setting, matches!(value, ["default", ..] | ["to", "default", ..]))
        }
        ("reset", [setting] | [setting, ";" | "'", ..]) => (*setting, true),
        ("set_config", ["(", "'", setting, "'", value, ..]) => (*setting, *value == "null"),
        ("set_config", ["(", ..]) => ("all", false),
        _ => return Leaves::NOTHING,
    };
    let mut found = Leaves::NOTHING;
    if INTERPRETING.contains(&setting) || matches!(setting, "all" | "time" | "schema" | "names" | "xml") {
        found |= Leaves::REINTERPRETS;
    }
    // A client's own role is always the default of its connection.
    if resets && setting != "role" {
        found |= Leaves::RESETS;
    }
    found
}

/// What a word between these others adds to [`Code::reads`].
fn names_read(before: &[&str], word: &str, rest: &[&str]) -> CustomNames {
    match (word, rest) {
        ("current_setting", _) if is_in_nullif(before, rest) => CustomNames::None,
        ("current_setting", ["(", "'", setting, "'", next, ..]) if *next != "|" && !is_computed(setting) => {
            CustomNames::of([*setting])
        }
        ("current_setting", ["(", ..]) => CustomNames::Any,
        ("show", [setting, ..]) if !is_computed(setting) => CustomNames::of([*setting]),
        _ => CustomNames::None,
    }
}

/// Whether these words make a call `NULLIF(f(…, true), '')`. An empty literal is one quote here, or two in a quoted source.
fn is_in_nullif(before: &[&str], rest: &[&str]) -> bool {
    let end = rest.iter().take(200).position(|word| *word == ")").unwrap_or_default();
    let (arguments, behind) = rest.split_at(end);
    before.ends_with(&["nullif", "("])
        && arguments.ends_with(&["true"])
        && matches!(behind, [")", "'", ")", ..] | [")", "'", "'" | "text", ")", ..])
}

/// Whether these words may begin a statement about roles or the database.
fn changes_roles(words: &[&str]) -> bool {
    matches!(
        words,
        ["grant" | "revoke" | "reassign", ..]
            | ["drop", "owned", ..]
            | ["create" | "alter" | "drop", "role" | "user" | "group" | "database", ..]
            | ["comment", "on", "role" | "database", ..]
            | ["create" | "alter" | "drop" | "on", "event", "trigger", ..]
    )
}

/// Whether these words begin an `EXPLAIN ANALYZE` that creates a lasting table. Outside of a literal, `INTO` names a
/// variable.
fn explains_table(words: &[&str]) -> bool {
    let (is_literal, rest) = match words {
        ["'", "explain", rest @ ..] => (true, rest),
        ["explain", rest @ ..] => (false, rest),
        _ => return false,
    };
    let statement = rest.split(|word| matches!(*word, "'" | ";")).next().unwrap_or_default();
    let creates = |words: &[&str]| match words {
        ["create", "table" | "unlogged" | "materialized", _] => true,
        [before, "into", next] => {
            is_literal && !matches!(*before, "insert" | "merge") && !matches!(*next, "temp" | "temporary" | "local")
        }
        _ => false,
    };
    statement.contains(&"analyze") && statement.windows(3).any(creates)
}

/// What a text that is not parsed may do that no replication sees. Its key words are found in lower or in upper case.
pub(crate) fn unreplicated(text: &[u8]) -> Leaves {
    let has = |word: &str| {
        [word, &word.to_uppercase()]
            .iter()
            .any(|spelling| memmem::find(text, spelling.as_bytes()).is_some())
    };
    let mut found = Leaves::NOTHING;
    if has("lo_") && LARGE_OBJECT_WRITERS.iter().any(|(name, _)| has(&format!("{name}("))) || has("lowrite(") {
        found |= Leaves::WRITES_LARGE_OBJECT;
    }
    if [
        "grant ",
        "revoke ",
        " role ",
        " user ",
        " owned ",
        " database ",
        " event trigger ",
    ]
    .into_iter()
    .any(has)
    {
        found |= Leaves::CHANGES_ROLES;
    }
    if ["nextval", "setval", "restart"].into_iter().any(has) {
        found |= Leaves::MOVES_SEQUENCE;
    }
    found
}

/// Whether these bytes begin with `set_config`, `setseed`, or `set` and a name with a dot.
fn may_set(bytes: &[u8]) -> bool {
    fn behind<'a>(bytes: &'a [u8], word: &[u8]) -> Option<&'a [u8]> {
        let (start, rest) = bytes.split_at_checked(word.len())?;
        start.eq_ignore_ascii_case(word).then_some(rest)
    }
    let Some(rest) = behind(&bytes[..bytes.len().min(WINDOW_BYTES)], b"set") else {
        return false;
    };
    if !rest.first().is_some_and(u8::is_ascii_whitespace) {
        return behind(rest, b"_config").or(behind(rest, b"seed")).is_some();
    }
    let mut words = rest.split(u8::is_ascii_whitespace).filter(|word| !word.is_empty());
    let name = words.find(|word| !word.eq_ignore_ascii_case(b"session"));
    name.is_some_and(|name| name[..name.len() - 1].contains(&b'.'))
}

/// Whether this is only a part of a name: a pattern of `format`, or the end of a literal.
fn is_computed(name: &str) -> bool {
    name == "'" || name.contains('%') || name.ends_with('.')
}

/// Puts blanks between the words and the signs that matter, and drops the other signs.
fn spaced(source: &str) -> String {
    let mut spaced = String::with_capacity(source.len());
    for letter in source
        .replace("''", "'")
        .replace("\".", ".")
        .replace(".\"", ".")
        .chars()
    {
        match letter {
            '(' | ')' | '\'' | ';' | '|' => spaced.extend([' ', letter, ' ']),
            '%' if !spaced.ends_with('.') => spaced.push_str(" % "),
            _ if letter.is_alphanumeric() || matches!(letter, '_' | '.' | '%') => spaced.push(letter),
            _ => spaced.push(' '),
        }
    }
    spaced
}

/// A dollar quote may hold dynamic SQL, so the comments within it go too.
fn without_comments(mut source: &str) -> String {
    let mut kept = String::with_capacity(source.len());
    while let Some(at) = source.find(['\'', '"', '-', '/'])
        && let Some(token) = Token::first(&source.as_bytes()[at..])
    {
        let (through_token, unread) = source.split_at(at + token.length);
        match token.kind == TokenKind::Comment {
            true => kept.extend([&source[..at], " "]),
            false => kept.push_str(through_token),
        }
        source = unread;
    }
    kept + source
}

/// Whether the last of these arguments is `true`.
fn is_local(arguments: &[&str]) -> bool {
    let mut depth = 0;
    let end = arguments.iter().take(200).position(|word| {
        depth += i32::from(*word == "(") - i32::from(*word == ")");
        depth <= 0
    });
    matches!(
        end.map(|end| &arguments[..end]),
        Some([.., "true"] | [.., "true", "bool" | "boolean"] | [.., "'", "true" | "t" | "on", "'"])
    )
}
