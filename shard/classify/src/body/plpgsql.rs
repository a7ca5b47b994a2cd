//! Finds the SQL within a function's source, as PL/pgSQL's own grammar does (`pl_gram.y`). Each expression becomes a `SELECT`.
//!
//! The server has accepted the source, so nothing here checks its structure. A form that is not known leaves a text that is no
//! SQL, and the whole source then counts as not parsed.

use std::collections::BTreeSet;

use synapse_shard_sql::{Token, TokenKind};

/// What a source consists of.
#[derive(Debug, Default)]
pub(super) struct Parts {
    pub(super) statements: Vec<String>,
    /// The names that may not mean an argument, or `NEW` and `OLD`, as these have come. A field has its record: `new.org`.
    pub(super) assigned: BTreeSet<String>,
    /// The words of declarations. Some are types.
    pub(super) declared: BTreeSet<String>,
}

#[derive(Clone, Copy)]
struct Word<'a> {
    text: &'a str,
    kind: TokenKind,
    /// Within how many brackets it stands.
    depth: usize,
    follows_space: bool,
}

type Words<'a> = [Word<'a>];

impl Word<'_> {
    fn is(&self, any: &[&str]) -> bool {
        self.depth == 0 && any.iter().any(|word| self.text.eq_ignore_ascii_case(word))
    }

    /// It is in lower case even if it was quoted, so two names may count as one.
    fn name(&self) -> Option<String> {
        let is_name = matches!(
            self.kind,
            TokenKind::Word | TokenKind::QuotedName | TokenKind::Parameter
        );
        is_name.then(|| self.text.trim_matches('"').to_lowercase())
    }
}

impl Parts {
    /// `None` for a source with dynamic SQL, a cursor's statement or the end of a transaction.
    pub(super) fn of(source: &str) -> Option<Self> {
        let (words, mut parts, mut declares) = (words(source)?, Parts::default(), false);
        // The source is empty if the server has the body as a tree.
        let is_plpgsql = words.first().is_some_and(|word| word.is(&["declare", "begin", "<"]));
        for mut rest in words.split(|word| word.is(&[";"])) {
            if !is_plpgsql {
                parts.statements.extend((!rest.is_empty()).then(|| spelt(rest)));
                continue;
            }
            while let Some(first) = rest.first() {
                declares = first.is(&["declare"]) || declares && !first.is(&["begin"]);
                rest = match declares && !first.is(&["declare"]) {
                    true => parts.declaration(rest),
                    false => parts.statement(rest)?,
                };
            }
        }
        Some(parts)
    }

    /// Returns the words behind it. These end before the next semicolon.
    fn statement<'w, 'a>(&mut self, all: &'w Words<'a>) -> Option<&'w Words<'a>> {
        let (first, rest) = all.split_first()?;
        if let Some(value) = self.assignment(all) {
            self.expression(value);
            return Some(&[]);
        }
        match &*first.text.to_lowercase() {
            "<" => return all.get(5..),
            "declare" | "begin" | "else" | "loop" | "exception" => return Some(rest),
            "if" | "elsif" | "elseif" | "when" => return self.condition(rest, "then"),
            "while" => return self.condition(rest, "loop"),
            "case" => {
                return self
                    .condition(rest, "when")
                    .and_then(|rest| self.condition(rest, "then"));
            }
            "for" | "foreach" => return self.head_of_loop(rest),
            "end" | "null" => {}
            "exit" | "continue" => self.expression(cut(rest, &["when"]).map_or(&[], |(_, condition)| condition)),
            "perform" | "assert" => self.expression(rest),
            "return" => match rest.split_first() {
                Some((word, query)) if word.is(&["query"]) => self.statements.push(spelt(query)),
                Some((word, value)) if word.is(&["next"]) => self.expression(value),
                _ => self.expression(rest),
            },
            "notify" => self.statements.push("SELECT pg_notify()".to_owned()),
            "execute" => self.read_of_field(rest)?,
            "raise" => self.raise(rest),
            "get" => self.assign(rest),
            "call" => {
                self.assign(rest);
                self.expression(rest);
            }
            "select" | "insert" | "update" | "delete" | "merge" | "with" | "values" | "table" | "(" => self.sql(all),
            _ => return None,
        }
        Some(&[])
    }

    fn declaration<'w, 'a>(&mut self, all: &'w Words<'a>) -> &'w Words<'a> {
        let (head, value) = cut(all, &["=", "default", "for", "is"]).unwrap_or((all, &[]));
        self.declared.extend(head.iter().filter_map(Word::name));
        if head.iter().any(|word| word.is(&["alias"])) {
            self.assign(all);
        } else if head.iter().any(|word| word.is(&["cursor"])) {
            self.assign(head);
            self.statements.push(spelt(value));
        } else {
            self.assign(&all[..1]);
            self.expression(value);
        }
        &[]
    }

    /// Returns the value, if these words are an assignment.
    fn assignment<'w, 'a>(&mut self, all: &'w Words<'a>) -> Option<&'w Words<'a>> {
        let (target, value) = cut(all, &["="])?;
        let target = target
            .split_last()
            .filter(|(last, _)| last.is(&[":"]))
            .map_or(target, |(_, rest)| rest);
        (length_of_target(target) == target.len() && !target.is_empty()).then_some(())?;
        self.assign(target);
        // A subscript can have a subquery.
        self.expression(target);
        Some(value)
    }

    fn condition<'w, 'a>(&mut self, all: &'w Words<'a>, end: &str) -> Option<&'w Words<'a>> {
        let (condition, rest) = cut(all, &[end])?;
        self.expression(condition);
        Some(rest)
    }

    fn head_of_loop<'w, 'a>(&mut self, all: &'w Words<'a>) -> Option<&'w Words<'a>> {
        let (targets, rest) = cut(all, &["in"])?;
        let (source, rest) = cut(rest, &["loop"])?;
        self.assign(targets);
        let (first, more) = source.split_first()?;
        let values = if first.is(&["reverse", "array"]) { more } else { source };
        match values.windows(2).position(|pair| pair.iter().all(|it| it.is(&["."]))) {
            Some(dots) => {
                self.expression(&values[..dots]);
                for bound in values[dots + 2..].split(|word| word.is(&["by"])) {
                    self.expression(bound);
                }
            }
            None if first.is(&["execute"]) => return None,
            None if first.is(&["select", "insert", "update", "delete", "with", "values", "table", "("]) => {
                self.statements.push(spelt(source))
            }
            // An array, or a cursor with its arguments.
            None => self.expression(values),
        }
        Some(rest)
    }

    /// `EXECUTE 'SELECT $1.' || quote_ident(name) USING NEW INTO value` is how a library's trigger reads a column by its name.
    fn read_of_field(&mut self, all: &Words<'_>) -> Option<()> {
        let (text, clauses) = all.split_at(all.iter().position(|word| word.is(&["using", "into"]))?);
        let is_outside = |word: &&Word<'_>| word.depth == 0;
        let pattern = text
            .get(2)
            .filter(|_| text[0].is(&["format"]) && text.get(3).is_some_and(|it| it.text == ","));
        let shape = String::from_iter(text.iter().filter(is_outside).chain(pattern).map(|word| word.text));
        let shape = shape
            .to_lowercase()
            .replace(' ', "")
            .replace("($1)", "$1")
            .replace("::text'", "'");
        ["'select$1.'||quote_ident()", "format()'select$1.%i'"]
            .contains(&&*shape)
            .then_some(())?;
        self.expression(text);
        for clause in clauses.chunk_by(|_, next| !next.is(&["using", "into"])) {
            match clause[0].is(&["into"]) {
                true => self.assign(&clause[1..]),
                false => self.expression(&clause[1..]),
            }
        }
        Some(())
    }

    fn raise(&mut self, all: &Words<'_>) {
        let (message, options) = cut(all, &["using"]).unwrap_or((all, &[]));
        self.expression(cut(message, &[","]).map_or(&[], |(_, values)| values));
        for option in options.split(|word| word.is(&[","])) {
            self.expression(cut(option, &["="]).map_or(option, |(_, value)| value));
        }
    }

    /// The grammar of SQL knows no `INTO` with variables.
    fn sql(&mut self, all: &Words<'_>) {
        let is_own = |pair: &Words<'_>| pair[1].is(&["into"]) && !pair[0].is(&["insert", "merge"]);
        let Some(into) = all.windows(2).position(is_own).map(|at| at + 1) else {
            return self.statements.push(spelt(all));
        };
        let mut end = into + 1 + usize::from(all.get(into + 1).is_some_and(|word| word.is(&["strict"])));
        end += length_of_target(&all[end..]);
        while all.get(end).is_some_and(|word| word.is(&[","])) {
            end += 1 + length_of_target(&all[end + 1..]);
        }
        self.assign(&all[into + 1..end]);
        self.statements.push(spelt(&all[..into]) + " " + &spelt(&all[end..]));
    }

    fn expression(&mut self, words: &Words<'_>) {
        self.statements
            .extend((!words.is_empty()).then(|| format!("SELECT {}", spelt(words))));
    }

    /// Each name among these words may get a value. Of a record only the named field does.
    fn assign(&mut self, words: &Words<'_>) {
        for (at, word) in words.iter().enumerate() {
            let field = match &words[at + 1..] {
                [dot, field, ..] if dot.text == "." => field.name(),
                _ => None,
            };
            self.assigned.extend(word.name().map(|name| match field {
                Some(field) => format!("{name}.{field}"),
                None => name,
            }));
        }
    }
}

/// How many words belong to the variable that they begin with, such as `a.b[1]`.
fn length_of_target(words: &Words<'_>) -> usize {
    let goes_on = |pair: &&Words<'_>| pair[1].is(&[".", "[", "]"]) || pair[1].depth > 0 || pair[0].is(&["."]);
    match words.first().and_then(Word::name) {
        Some(_) => 1 + words.windows(2).take_while(goes_on).count(),
        None => 0,
    }
}

/// The words before and behind the first of these that stands in no brackets.
fn cut<'w, 'a>(words: &'w Words<'a>, any: &[&str]) -> Option<(&'w Words<'a>, &'w Words<'a>)> {
    let at = words.iter().position(|word| word.is(any))?;
    Some((&words[..at], &words[at + 1..]))
}

/// A line break could join two strings, and a blank cannot. Such a text is then no SQL.
fn spelt(words: &Words<'_>) -> String {
    let pieces = words
        .iter()
        .flat_map(|word| [if word.follows_space { " " } else { "" }, word.text]);
    String::from_iter(pieces).trim_start().to_owned()
}

fn words(mut source: &str) -> Option<Vec<Word<'_>>> {
    let (mut all, mut depth, mut follows_space) = (Vec::new(), 0_usize, false);
    while let Some(Token {
        kind,
        length,
        is_closed,
    }) = Token::first(source.as_bytes())
    {
        let text;
        (text, source) = source.split_at_checked(length).filter(|_| is_closed)?;
        let is_space = matches!(kind, TokenKind::Space | TokenKind::Comment);
        depth = depth.checked_sub(usize::from(matches!(text, ")" | "]")))?;
        all.extend((!is_space).then_some(Word {
            text,
            kind,
            depth,
            follows_space,
        }));
        (depth, follows_space) = (depth + usize::from(matches!(text, "(" | "[")), is_space);
    }
    Some(all)
}
