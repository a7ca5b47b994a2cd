//! The options of `COPY` and `EXPLAIN`.

use pg_raw_parse::nodes::{CopyStmt, DefElem};
use pg_raw_parse::{ConstValue, Node};

use crate::plan::{Explain, Header};
use crate::refusal::{Result, require};
use crate::text::{Lexed, parse};

pub(crate) fn header(copy: &CopyStmt) -> Header {
    match option(copy.options(), "format").as_deref() {
        Some("binary") => Header::Binary,
        _ if is_on(option(copy.options(), "header")) => Header::Line,
        _ => Header::None,
    }
}

pub(crate) fn explained(sql: &str) -> Result<(Option<Explain>, &str)> {
    let tree = parse(sql)?;
    let Some(Node::ExplainStmt(explain)) = tree.stmts().next() else {
        return Ok((None, sql));
    };
    let (text, format) = (Lexed::new(sql)?, option(explain.options(), "format"));
    require(
        matches!(format.as_deref(), None | Some("text" | "json")),
        "EXPLAIN needs several cells, and has neither the format TEXT nor JSON",
    )
    .map_err(|refusal| refusal.hint("Use one of these."))?;
    let own = text.tail(explain.query())?;
    let explain = Explain {
        words: sql[text.whole().start..own.start].to_owned(),
        analyzes: is_on(option(explain.options(), "analyze")),
        is_json: format.as_deref() == Some("json"),
    };
    Ok((Some(explain), &sql[own]))
}

/// The value of the last option with this name. One without a value is on.
fn option<'a>(all: impl IntoIterator<Item = &'a DefElem>, name: &str) -> Option<String> {
    let value = match all
        .into_iter()
        .filter(|option| option.defname() == Some(name))
        .last()?
        .arg()
    {
        Node::None => "on".to_owned(),
        Node::Boolean(flag) => flag.boolval.to_string(),
        Node::Integer(number) => number.ival.to_string(),
        Node::A_Const(constant) if let Some(ConstValue::String(text)) = constant.val() => text.to_owned(),
        other => other.as_str()?.to_owned(),
    };
    Some(value.to_lowercase())
}

fn is_on(value: Option<String>) -> bool {
    value.is_some_and(|value| !matches!(&*value, "off" | "false" | "0"))
}
