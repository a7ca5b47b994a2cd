//! The commands of a replication connection. See `repl_gram.y` of PostgreSQL.

use synapse_wal_types::{Lsn, SlotName};

/// What a consumer asks of the feed. All else goes to the server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Command {
    /// `IDENTIFY_SYSTEM`
    Identify,
    /// `CREATE_REPLICATION_SLOT`
    Create {
        /// The feed.
        name: SlotName,
        /// Whether it ends with the connection.
        is_temporary: bool,
        /// The rows at its start.
        snapshot: Snapshot,
    },
    /// `DROP_REPLICATION_SLOT`
    Drop {
        /// The feed.
        name: SlotName,
        /// Whether it waits for the feed's consumer to leave.
        waits: bool,
    },
    /// `START_REPLICATION`
    Start(Start),
}

/// What becomes of the snapshot of a new feed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Snapshot {
    /// Other sessions can take it, until the next command.
    Export,
    /// The connection's open transaction takes it.
    Use,
    /// There is none.
    Nothing,
}

/// What a consumer reads.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Start {
    /// The feed.
    pub name: SlotName,
    /// Transactions that commit before this position are left out.
    pub from: Lsn,
    /// It gets the tables of any of these.
    pub publications: Vec<String>,
    /// Whether it gets logical messages.
    pub messages: bool,
}

/// Why a command is not run.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refusal {
    /// It cannot be read.
    #[error("syntax error in the replication command: expected {0}")]
    Syntax(&'static str),
    /// A feed cannot do that.
    #[error("a feed does not support {0}; hint: {1}")]
    Unsupported(String, &'static str),
}

const PHYSICAL: &str = "connect with replication=database for logical changes, or to a server's own port";

#[derive(Clone, Debug, PartialEq, Eq)]
enum Token {
    /// In lower case.
    Word(String),
    Quoted(String),
    Sign(char),
}

struct Tokens(std::iter::Peekable<std::vec::IntoIter<Token>>);

impl Command {
    /// `None` if the text is no replication command.
    #[must_use]
    pub fn parse(text: &str) -> Option<Result<Command, Refusal>> {
        let text = text.trim_start();
        let (first, rest) = text.split_at(text.find(|it| !is_of_word(it)).unwrap_or(text.len()));
        let parse = match &*first.to_ascii_uppercase() {
            "IDENTIFY_SYSTEM" => |_: &mut Tokens| Ok(Command::Identify),
            "CREATE_REPLICATION_SLOT" => create,
            "DROP_REPLICATION_SLOT" => drop,
            "START_REPLICATION" => start,
            other @ ("ALTER_REPLICATION_SLOT"
            | "BASE_BACKUP"
            | "READ_REPLICATION_SLOT"
            | "TIMELINE_HISTORY"
            | "UPLOAD_MANIFEST") => return Some(Err(unsupported(other, "use a server's own port for that"))),
            _ => return None,
        };
        Some(Tokens::of(rest).and_then(|mut tokens| {
            let command = parse(&mut tokens)?;
            tokens.sign(';');
            tokens.0.next().map_or(Ok(command), |_| Err(Refusal::Syntax("its end")))
        }))
    }
}

fn unsupported(what: &str, hint: &'static str) -> Refusal {
    Refusal::Unsupported(what.to_owned(), hint)
}

fn create(tokens: &mut Tokens) -> Result<Command, Refusal> {
    let (name, is_temporary, mut snapshot) = (tokens.name()?, tokens.word("temporary"), Snapshot::Export);
    if !tokens.word("logical") {
        return Err(unsupported("physical replication", PHYSICAL));
    }
    let plugin = tokens.text().ok_or(Refusal::Syntax("a plugin"))?;
    if plugin != "pgoutput" {
        return Err(unsupported(&format!("the plugin {plugin}"), "choose pgoutput"));
    }
    let words = Vec::from_iter(std::iter::from_fn(|| Some((tokens.text()?, None))));
    for (option, value) in words.into_iter().chain(tokens.options()?) {
        match (&*option, value.as_deref()) {
            ("export_snapshot", None) | ("snapshot", Some("export")) => snapshot = Snapshot::Export,
            ("use_snapshot", None) | ("snapshot", Some("use")) => snapshot = Snapshot::Use,
            ("noexport_snapshot", None) | ("snapshot", Some("nothing")) => snapshot = Snapshot::Nothing,
            // Every feed outlives a failover.
            ("failover", _) => {}
            ("two_phase", value) if !is_on(value) => {}
            _ => return Err(unsupported(&format!("the option {option}"), "leave it out")),
        }
    }
    Ok(Command::Create {
        name,
        is_temporary,
        snapshot,
    })
}

fn drop(tokens: &mut Tokens) -> Result<Command, Refusal> {
    let (name, waits) = (tokens.name()?, tokens.word("wait"));
    Ok(Command::Drop { name, waits })
}

fn start(tokens: &mut Tokens) -> Result<Command, Refusal> {
    let name = tokens.word("slot").then(|| tokens.name()).transpose()?;
    let name = name.filter(|_| tokens.word("logical"));
    let name = name.ok_or_else(|| unsupported("physical replication", PHYSICAL))?;
    let from = tokens.text().and_then(|it| it.parse().ok());
    let from = from.ok_or(Refusal::Syntax("a position, like 0/0"))?;
    let (mut publications, mut messages) = (Vec::new(), false);
    for (option, value) in tokens.options()? {
        match (&*option, value.as_deref()) {
            // A consumer that can read a later version, or transactions in progress, can do without.
            ("proto_version" | "streaming", _) | ("origin", Some("any")) => {}
            ("publication_names", Some(names)) => publications = Tokens::of(names)?.list()?,
            ("messages", value) => messages = is_on(value),
            ("binary" | "two_phase", value) if !is_on(value) => {}
            _ => return Err(unsupported(&format!("the option {option}"), "leave it out")),
        }
    }
    if publications.is_empty() {
        return Err(Refusal::Syntax("the option publication_names"));
    }
    Ok(Command::Start(Start {
        name,
        from,
        publications,
        messages,
    }))
}

fn is_on(value: Option<&str>) -> bool {
    value.is_none_or(|it| !["false", "off", "0"].contains(&&*it.to_ascii_lowercase()))
}

fn is_of_word(it: char) -> bool {
    it.is_alphanumeric() || "_$/-.".contains(it)
}

impl Tokens {
    fn of(text: &str) -> Result<Self, Refusal> {
        let (mut tokens, mut chars) = (Vec::new(), text.chars().peekable());
        while let Some(first) = chars.next() {
            if first == '"' || first == '\'' {
                let mut text = String::new();
                loop {
                    let next = chars.next().ok_or(Refusal::Syntax("a closing quote"))?;
                    if next == first && chars.next_if_eq(&first).is_none() {
                        break tokens.push(Token::Quoted(text));
                    }
                    text.push(next);
                }
            } else if is_of_word(first) {
                let rest = std::iter::from_fn(|| chars.next_if(|it| is_of_word(*it)));
                let word = String::from_iter([first].into_iter().chain(rest));
                tokens.push(Token::Word(word.to_ascii_lowercase()));
            } else if !first.is_whitespace() {
                tokens.push(Token::Sign(first));
            }
        }
        Ok(Tokens(tokens.into_iter().peekable()))
    }

    fn word(&mut self, word: &str) -> bool {
        self.0.next_if_eq(&Token::Word(word.to_owned())).is_some()
    }

    fn sign(&mut self, sign: char) -> bool {
        self.0.next_if_eq(&Token::Sign(sign)).is_some()
    }

    fn text(&mut self) -> Option<String> {
        match self.0.next_if(|it| !matches!(it, Token::Sign(_)))? {
            Token::Word(text) | Token::Quoted(text) => Some(text),
            Token::Sign(_) => None,
        }
    }

    fn name(&mut self) -> Result<SlotName, Refusal> {
        let name = self.text().and_then(|it| it.parse().ok());
        name.ok_or(Refusal::Syntax(
            "a name of 1 to 63 lower case letters, digits and underscores",
        ))
    }

    fn list(mut self) -> Result<Vec<String>, Refusal> {
        let mut names = Vec::from_iter(self.text());
        while self.sign(',') {
            names.push(self.text().ok_or(Refusal::Syntax("the name of a publication"))?);
        }
        self.0
            .next()
            .map_or(Ok(names), |_| Err(Refusal::Syntax("a list of publications")))
    }

    fn options(&mut self) -> Result<Vec<(String, Option<String>)>, Refusal> {
        let mut options = Vec::new();
        while self.sign(if options.is_empty() { '(' } else { ',' }) {
            options.push((self.text().ok_or(Refusal::Syntax("an option"))?, self.text()));
        }
        let is_closed = options.is_empty() || self.sign(')');
        is_closed
            .then_some(options)
            .ok_or(Refusal::Syntax("a closing parenthesis"))
    }
}
