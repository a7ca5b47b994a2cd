//! Texts with holes for what is known only later, and the edits that make them of the client's text.

use std::cmp::Reverse;

use synapse_shard_sql::tree::offset;

use crate::text::TextRange;

/// A text with holes.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Sql(pub(crate) Vec<Bit>);

#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Bit {
    Text(String),
    /// A subquery in brackets with the rows of this fragment: all columns, or one. [`column`] gives their names.
    Rows(usize, Option<usize>),
    /// The type of this fragment's column.
    Type(usize, usize),
    /// Only for a cell that holds rows of shards which it does not serve.
    Strays(String),
}

/// Joins texts and holes.
macro_rules! sql {
    ($($bit:expr),* $(,)?) => {
        $crate::sql::Sql::join([$($crate::sql::Sql::from($bit)),*], "")
    };
}
pub(crate) use sql;

impl From<Bit> for Sql {
    fn from(bit: Bit) -> Self {
        Sql(vec![bit])
    }
}

impl From<String> for Sql {
    fn from(text: String) -> Self {
        Bit::Text(text).into()
    }
}

impl From<&str> for Sql {
    fn from(text: &str) -> Self {
        text.to_owned().into()
    }
}

impl Sql {
    pub(crate) fn join(all: impl IntoIterator<Item = Sql>, between: &str) -> Sql {
        let mut joined = Sql::default();
        for (at, piece) in all.into_iter().enumerate() {
            joined.push(if at == 0 { "" } else { between });
            joined.push(piece);
        }
        joined
    }

    pub(crate) fn push(&mut self, more: impl Into<Sql>) {
        for bit in more.into().0 {
            match (self.0.last_mut(), bit) {
                (_, Bit::Text(text)) if text.is_empty() => {}
                (Some(Bit::Text(last)), Bit::Text(text)) => last.push_str(&text),
                (_, bit) => self.0.push(bit),
            }
        }
    }

    /// A text that parses as the printed one will. Without holes it is that text.
    pub(crate) fn outline(&self) -> String {
        let texts = self.0.iter().map(|bit| match bit {
            Bit::Text(text) => text.as_str(),
            Bit::Rows(..) => "(SELECT)",
            Bit::Type(..) => "int",
            Bit::Strays(_) => "",
        });
        texts.collect()
    }

    /// The fragments whose rows it reads.
    pub(crate) fn fragments(&self) -> impl Iterator<Item = usize> {
        self.0.iter().filter_map(|bit| match bit {
            Bit::Rows(fragment, _) => Some(*fragment),
            Bit::Text(_) | Bit::Type(..) | Bit::Strays(_) => None,
        })
    }
}

/// The name of a fragment's column. No name of the client is likely to mean it.
pub(crate) fn column(at: usize) -> String {
    format!("synapse_{at}")
}

/// Changes of a text. They nest as the nodes do that they are for. Of two with one span the later is the outer one.
#[derive(Clone, Debug, Default)]
pub(crate) struct Edits(pub(crate) Vec<Edit>);

#[derive(Clone, Debug)]
pub(crate) struct Edit {
    span: TextRange,
    before: Sql,
    /// `None` if the span itself goes.
    after: Option<Sql>,
}

impl Edits {
    pub(crate) fn replace(&mut self, span: TextRange, by: impl Into<Sql>) {
        let (before, after) = (sql![" ", by.into(), " "], None);
        self.0.push(Edit { span, before, after });
    }

    pub(crate) fn wrap(&mut self, span: TextRange, before: impl Into<Sql>, after: impl Into<Sql>) {
        let (before, after) = (before.into(), Some(after.into()));
        self.0.push(Edit { span, before, after });
    }

    pub(crate) fn undo(&mut self, span: &TextRange) {
        self.0.retain(|edit| edit.span != *span);
    }

    pub(crate) fn is_replaced(&self, location: i32) -> bool {
        let at = offset(location);
        self.0
            .iter()
            .any(|edit| edit.after.is_none() && edit.span.contains(&at))
    }

    /// A piece of the text with the edits within it.
    pub(crate) fn apply(&self, text: &str, span: TextRange) -> Sql {
        let is_within = |edit: &&Edit| span.start <= edit.span.start && edit.span.end <= span.end;
        let mut within = Vec::from_iter(self.0.iter().rev().filter(is_within));
        within.sort_by_key(|edit| (edit.span.start, Reverse(edit.span.end)));
        let (mut out, mut done, mut open) = (Sql::default(), span.start, Vec::<(usize, &Sql)>::new());
        for edit in within.into_iter().map(Some).chain([None]) {
            let start = edit.map_or(span.end, |edit| edit.span.start);
            if start < done {
                continue;
            }
            while let Some((end, after)) = open.pop_if(|(end, _)| *end <= start) {
                out.push(sql![&text[done..end.max(done)], after.clone()]);
                done = end.max(done);
            }
            out.push(&text[done..start]);
            done = start;
            let Some(edit) = edit else { break };
            out.push(edit.before.clone());
            match &edit.after {
                Some(after) => open.push((edit.span.end, after)),
                None => done = edit.span.end,
            }
        }
        out
    }
}
