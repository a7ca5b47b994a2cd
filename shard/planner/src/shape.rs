//! Compares parse trees without their locations.
//!
//! The grammar's binding has no such comparison, and its nodes have hundreds of kinds. So this file reads their `Debug` text, and
//! no other does. Nothing promises that text: the tests pin it, and fail if a new version of the binding prints another.

use pg_raw_parse::Node;

/// All that a node says but for its locations. Equal nodes have equal shapes, wherever they stand.
pub(crate) struct Shape {
    pub(crate) text: String,
    /// Where the node and those below it begin in their statement.
    pub(crate) locations: Vec<usize>,
}

impl Shape {
    pub(crate) fn of(node: Node<'_>) -> Self {
        Shape::with_meanings(node, |_| None)
    }

    /// `meaning_at` gets the location of each column's name. What it returns takes the place of that name's spelling.
    pub(crate) fn with_meanings(node: Node<'_>, meaning_at: impl Fn(i32) -> Option<String>) -> Self {
        let (debug, mut text, mut locations) = (format!("{node:?}"), String::new(), Vec::new());
        let (mut is_quoted, mut is_escaped, mut column) = (false, false, None);
        let mut unread = &*debug;
        while let Some(next) = unread.chars().next() {
            unread = &unread[next.len_utf8()..];
            is_quoted ^= next == '"' && !is_escaped;
            is_escaped = is_quoted && next == '\\' && !is_escaped;
            let is_field = |field: &str| next == ':' && !is_quoted && text.ends_with(field);
            if is_field("ColumnRef { fields") {
                column = Some(text.len());
            } else if is_field("location") || is_field("list_start") || is_field("list_end") {
                let (number, after) = unread.split_once(',').unwrap_or((unread, ""));
                let number = number.trim().parse().unwrap_or(-1);
                locations.extend(usize::try_from(number).ok().filter(|_| is_field(" location")));
                unread = after;
                if let Some((start, meaning)) = column.take().and_then(|start| Some((start, meaning_at(number)?))) {
                    text.replace_range(start.., &meaning);
                }
            }
            text.push(next);
        }
        Shape { text, locations }
    }

    /// Whether a text is one statement, and the node that `pick` takes from it has this shape.
    pub(crate) fn is_parsed_from(&self, sql: &str, pick: fn(Node<'_>) -> Option<Node<'_>>) -> bool {
        let tree = pg_raw_parse::parse(sql).ok().filter(|tree| tree.len() == 1);
        let node = tree.as_ref().and_then(|tree| pick(tree.stmts().next()?));
        node.is_some_and(|node| Shape::of(node).text == self.text)
    }
}

#[cfg(test)]
mod tests;
