//! Where a node stands in the text. The grammar says only where some nodes begin.
//!
//! So each likely piece is parsed by itself, and counts if it gives the node again: the law **pieces, not prints**.

use std::ops::Range;

use pg_raw_parse::nodes::CommonTableExpr;
use pg_raw_parse::{Node, ParseResult};
use synapse_shard_sql::tree::{offset, subnodes};
use synapse_shard_sql::{Obstacle, tokens};

use crate::refusal::{Refusal, Result};
use crate::shape::Shape;

/// All walks recurse, and so does the comparison of two nodes.
const DEPTH_MAX: usize = 300;
/// How many words and brackets without a location may stand before a node's first location, and behind its last.
const SLACK_MAX: usize = 32;
const BEFORE_LOCATION: [&str; 9] = [
    "(", "only", "lateral", "select", "all", "distinct", "on", "values", "from",
];
const AFTER_QUERY: [&str; 13] = [
    ")",
    "",
    "union",
    "intersect",
    "except",
    "order",
    "limit",
    "offset",
    "fetch",
    "for",
    "on",
    "returning",
    "with",
];
const CLAUSES: [&str; 13] = [
    "select",
    "into",
    "from",
    "where",
    "group",
    "having",
    "window",
    "order",
    "limit",
    "offset",
    "fetch",
    "for",
    "returning",
];

/// In bytes.
pub(crate) type TextRange = Range<usize>;

/// The tree of a text that is not too deep.
pub(crate) fn parse(sql: &str) -> Result<ParseResult> {
    let tree = pg_raw_parse::parse(sql).map_err(|_| Obstacle::Unparsed)?;
    let mut open = Vec::from_iter(tree.stmts().map(|statement| (inner(statement), 0)));
    while let Some((node, depth)) = open.pop() {
        if depth == DEPTH_MAX {
            return Err(Refusal::new(format!(
                "the statement needs several cells, and nests deeper than {DEPTH_MAX} levels"
            )));
        }
        open.extend(subnodes(node).into_iter().map(|below| (below, depth + 1)));
    }
    Ok(tree)
}

/// The query that a statement runs.
pub(crate) fn inner(node: Node<'_>) -> Node<'_> {
    match node {
        Node::ExplainStmt(explain) => inner(explain.query()),
        Node::DeclareCursorStmt(declare) => declare.query(),
        Node::CreateTableAsStmt(create) => create.query(),
        Node::PrepareStmt(prepare) => prepare.query(),
        Node::CopyStmt(copy) => copy.relation().map_or(copy.query(), Node::RangeVar),
        Node::ExecuteStmt(execute) => Node::NodeList(execute.params()),
        Node::SelectStmt(_) | Node::InsertStmt(_) | Node::UpdateStmt(_) | Node::DeleteStmt(_) | Node::MergeStmt(_) => {
            node
        }
        _ => Node::None,
    }
}

/// A text, and its words and brackets.
pub(crate) struct Lexed<'a> {
    pub(crate) sql: &'a str,
    tokens: Vec<TextRange>,
    /// For each token the one behind it, or behind the bracket that it opens.
    behind: Vec<usize>,
}

/// A clause of a statement, outside of all brackets.
pub(crate) struct Clause {
    word: &'static str,
    /// Where the token before its first word ends.
    pub(crate) before: usize,
    /// All behind its first word.
    pub(crate) content: TextRange,
}

/// The clauses of a statement, in their order.
pub(crate) struct Clauses(Vec<Clause>);

impl Clauses {
    pub(crate) fn get(&self, word: &str) -> Result<&Clause> {
        self.first_of(&[word]).ok_or_else(Refusal::spelling)
    }

    pub(crate) fn first_of(&self, words: &[&str]) -> Option<&Clause> {
        self.0.iter().find(|clause| words.contains(&clause.word))
    }
}

impl<'a> Lexed<'a> {
    pub(crate) fn new(sql: &'a str) -> Result<Self> {
        let tokens = tokens(sql.as_bytes()).ok_or_else(Refusal::spelling)?;
        let (mut behind, mut open) = (Vec::from_iter(1..=tokens.len()), Vec::new());
        for (at, token) in tokens.iter().enumerate() {
            match &sql[token.clone()] {
                "(" | "[" => open.push(at),
                ")" | "]" => behind[open.pop().ok_or_else(Refusal::spelling)?] = at + 1,
                _ => {}
            }
        }
        Ok(Lexed { sql, tokens, behind })
    }

    /// Without comments and semicolons at its ends.
    pub(crate) fn whole(&self) -> TextRange {
        self.tokens.first().map_or(0, |token| token.start)..self.tokens.last().map_or(0, |token| token.end)
    }

    /// Empty behind the last.
    fn word(&self, at: usize) -> &'a str {
        self.tokens.get(at).map_or("", |token| &self.sql[token.clone()])
    }

    fn is(&self, at: usize, words: &[&str]) -> bool {
        words.iter().any(|word| self.word(at).eq_ignore_ascii_case(word))
    }

    fn token_at(&self, location: usize) -> usize {
        self.tokens.partition_point(|token| token.end <= location)
    }

    /// The first tokens of the pieces from this one to the end of its bracket.
    fn pieces(&self, first: usize) -> impl Iterator<Item = usize> {
        let all = std::iter::successors(Some(first), |at| self.behind.get(*at).copied());
        all.take_while(|at| !self.is(*at, &[")", "]", ""]))
    }

    /// The spans of the pieces from this location on.
    pub(crate) fn pieces_at(&self, location: usize) -> impl Iterator<Item = TextRange> {
        let span = |at: usize| self.tokens[at].start..self.tokens[self.behind[at] - 1].end;
        self.pieces(self.token_at(location)).map(span)
    }

    /// The query of a `WITH` query, with its brackets.
    pub(crate) fn body_of(&self, cte: &CommonTableExpr) -> Result<TextRange> {
        let mut pieces = self.pieces_at(offset(cte.location)).skip(1);
        pieces.find(|piece| self.sql[piece.clone()].eq_ignore_ascii_case("as"));
        let body = pieces.find(|piece| self.sql[piece.clone()].starts_with('('));
        body.ok_or_else(Refusal::spelling)
    }

    /// The token that stands before a location.
    pub(crate) fn before(&self, location: usize) -> Option<TextRange> {
        self.tokens.get(self.token_at(location).checked_sub(1)?).cloned()
    }

    pub(crate) fn expression(&self, node: Node<'_>) -> Result<TextRange> {
        let may_start = |at, first| at == first || self.is(at, &["("]);
        // `timestamp` is the same type without these words.
        let may_end = |behind| !self.is(behind, &["without"]);
        self.find(node, "SELECT ", may_start, may_end, |statement| match statement {
            Node::SelectStmt(select) if select.target_list().len() == 1 && select.from_clause().is_empty() => select
                .target_list()
                .first()
                .filter(|target| target.name().is_none())
                .map(|target| target.val()),
            _ => None,
        })
    }

    pub(crate) fn query(&self, node: Node<'_>) -> Result<TextRange> {
        let may_start = |at, _| self.is(at, &["(", "select", "values", "with"]);
        self.find(
            node,
            "",
            may_start,
            |behind| self.is(behind, &AFTER_QUERY),
            |statement| Some(statement),
        )
    }

    /// A relation of a `FROM`, with its alias.
    pub(crate) fn item(&self, node: Node<'_>) -> Result<TextRange> {
        let is_table = matches!(
            node,
            Node::RangeVar(_) | Node::RangeTableSample(_) | Node::RangeFunction(_)
        );
        let may_start = |at, first| is_table && at == first || self.is(at, &["(", "only", "lateral"]);
        let may_end = |behind| !self.is(behind, &["*"]);
        self.find(node, "SELECT FROM ", may_start, may_end, |statement| match statement {
            Node::SelectStmt(select) if select.from_clause().len() == 1 => select.from_clause().first(),
            _ => None,
        })
    }

    /// The statement with which the text ends.
    pub(crate) fn tail(&self, node: Node<'_>) -> Result<TextRange> {
        let wanted = Shape::of(node);
        let mut spans = self
            .pieces(0)
            .take(SLACK_MAX)
            .map(|at| self.tokens[at].start..self.whole().end);
        let found = spans.find(|span| wanted.is_parsed_from(&self.sql[span.clone()], |statement| Some(statement)));
        found.ok_or_else(Refusal::spelling)
    }

    fn find(
        &self,
        node: Node<'_>,
        before: &str,
        may_start: impl Fn(usize, usize) -> bool,
        may_end: impl Fn(usize) -> bool,
        pick: fn(Node<'_>) -> Option<Node<'_>>,
    ) -> Result<TextRange> {
        let wanted = Shape::of(node);
        let (Some(first), Some(last)) = (wanted.locations.iter().min(), wanted.locations.iter().max()) else {
            return Err(Refusal::spelling());
        };
        let (first, last) = (self.token_at(*first), self.token_at(*last));
        let starts = (0..=first)
            .rev()
            .take_while(|at| *at == first || self.is(*at, &BEFORE_LOCATION));
        for start in starts.take(SLACK_MAX).filter(|at| may_start(*at, first)) {
            let ends = self.pieces(start).map(|at| self.behind[at]).filter(|end| *end > last);
            for end in ends.take(SLACK_MAX).filter(|end| may_end(*end)) {
                let span = self.tokens[start].start..self.tokens[end - 1].end;
                if wanted.is_parsed_from(&[before, &self.sql[span.clone()]].concat(), pick) {
                    return Ok(span);
                }
            }
        }
        Err(Refusal::spelling())
    }

    /// All their first words are reserved. Such a word is a name only behind `AS` or a dot.
    pub(crate) fn clauses(&self, span: &TextRange) -> Clauses {
        let mut all = Vec::<Clause>::new();
        for at in self.pieces(self.token_at(span.start)) {
            let (token, previous) = (&self.tokens[at], at.wrapping_sub(1));
            if token.start >= span.end {
                break;
            }
            let is_number = || {
                self.word(previous.wrapping_sub(1))
                    .starts_with(|letter: char| letter.is_ascii_digit())
            };
            // The `AS` of `CREATE TABLE … AS SELECT` lies before the span.
            let is_alias = token.start > span.start && self.is(previous, &["as"]);
            let is_name = is_alias || self.is(previous, &["."]) && !is_number();
            let begins = |word: &&str| match *word {
                _ if is_name || !self.is(at, &[word]) || all.iter().any(|clause| clause.word == *word) => false,
                "from" => !self.is(previous, &["distinct"]),
                "group" | "order" => self.is(at + 1, &["by"]),
                "for" => !self.is(previous, &["collation"]),
                _ => true,
            };
            match (CLAUSES.into_iter().find(begins), all.last_mut()) {
                (Some(word), _) => all.push(Clause {
                    word,
                    before: self.tokens.get(previous).map_or(0, |token| token.end),
                    content: token.end..token.end,
                }),
                (None, Some(last)) => last.content.end = self.tokens[self.behind[at] - 1].end,
                (None, None) => {}
            }
        }
        Clauses(all)
    }
}
