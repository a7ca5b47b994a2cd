//! In which cells the code behind each name can run.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::sync::Arc;

use synapse_shard_sql::{
    Broadcast, Distribution, Events, Footprint, Forwarded, ForwardedTriggers, KeyType, Relation, Seed, Seeds, Shards,
    Tables,
};

use crate::body::Body;
use crate::forwarding::{Forwardable, Tie};
use crate::reach::key;
use crate::{Code, Leaves, Use};

/// The code of a database.
#[derive(Debug, Default)]
pub struct Sources {
    /// Each name may come several times, with a part of its code.
    pub code: Vec<(Use, String, Code)>,
    /// Such a write of the first relation makes such a write of rows of the second that lie in the same cell.
    pub cascades: Vec<[(String, Events); 2]>,
    /// The functions that have declared that they use only the shard of the statement that runs them.
    pub declared: HashSet<String>,
    /// The functions of triggers whose bodies show that.
    pub(crate) proven: HashSet<String>,
    /// The functions of triggers that can be deferred.
    pub deferred: Vec<String>,
    /// The sharded tables that have a trigger with a transition table, each with that trigger's function.
    pub transitions: Vec<(String, String)>,
    /// The triggers that could fire in `main` for a row of another cell.
    pub forwardable: Vec<Forwardable>,
    /// The custom settings that any code names.
    pub settings: BTreeSet<String>,
}

/// A name, the way in which it is used, and for a write its events.
type Usage<T> = (Use, T, Events);
type Users<'a> = HashMap<(Use, String), Vec<(Events, Usage<&'a str>)>>;
type Findings<'a> = HashMap<(Use, &'a str), [Found<'a>; Events::COUNT]>;

/// What code needs, and the types of the shard keys that it is seen to use.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
struct Found<'a> {
    footprint: Footprint,
    key_types: u8,
    /// Whether the code may read a reference table. It then gets a footprint, although any cell suits it.
    has_reference: bool,
    /// Whether more than a word shows that it uses a sharded table.
    is_seen: bool,
    /// Whether it may go on after its statement.
    opens_cursor: bool,
    seed: Seed,
    /// The place of the function among the causes by which it may use any shard.
    cause: Option<usize>,
    /// A function by which it needs `main`.
    cause_of_main: Option<&'a str>,
    tie: Tie,
    /// Whether it fires triggers that are forwarded. The footprint lacks these.
    forwards: bool,
}

impl Found<'_> {
    fn at(footprint: Footprint) -> Self {
        Found {
            footprint,
            tie: if footprint.main { Tie::Rows } else { Tie::None },
            ..Found::default()
        }
    }

    fn of_sharded(key_type: KeyType) -> Self {
        let footprint = Footprint {
            shards: Shards::All,
            ..Footprint::default()
        };
        Found {
            footprint,
            key_types: 1 << key_type as u8,
            is_seen: true,
            ..Found::default()
        }
    }

    fn and(self, other: Self) -> Self {
        Found {
            footprint: self.footprint.and(other.footprint),
            key_types: self.key_types | other.key_types,
            has_reference: self.has_reference || other.has_reference,
            is_seen: self.is_seen || other.is_seen,
            opens_cursor: self.opens_cursor || other.opens_cursor,
            seed: self.seed.and(other.seed),
            cause: self.cause.or(other.cause),
            cause_of_main: self.cause_of_main.or(other.cause_of_main),
            tie: self.tie.max(other.tie),
            forwards: self.forwards || other.forwards,
        }
    }

    /// What is left in the row's cell of a trigger that is forwarded.
    fn forwarded(self) -> Self {
        Found {
            seed: self.seed,
            forwards: true,
            ..Found::default()
        }
    }

    fn can_forward(self) -> bool {
        self.forwards && !self.footprint.main
    }

    /// For an endpoint that does not forward.
    fn whole_footprint(self) -> Footprint {
        Footprint {
            main: self.footprint.main || self.forwards,
            ..self.footprint
        }
    }

    /// Code that only uses the seed gets no footprint, which would say that it may read a table.
    fn note(mut self, how: Use, name: String, tables: &mut Tables) {
        let seed = std::mem::take(&mut self.seed);
        (self.is_seen, self.opens_cursor, self.tie) = (false, false, Tie::None);
        self.footprint = self.whole_footprint();
        let (footprints, seeds) = match how {
            Use::Call => (&mut tables.calls, &mut tables.seeds.calls),
            Use::Read => (&mut tables.reads, &mut tables.seeds.reads),
            Use::Write => (&mut tables.writes, &mut tables.seeds.writes),
            Use::Implicit => {
                (tables.implicit, tables.seeds.implicit) = (self.footprint, seed);
                return;
            }
            Use::Login => return,
        };
        footprints.extend((self != Found::default()).then(|| (name.clone(), self.footprint)));
        seeds.extend((seed != Seed::default()).then_some((name, seed)));
    }
}

impl Sources {
    /// The functions that are known only by their words.
    fn unread(&self) -> HashSet<&str> {
        let is_source = |code: &Code| code.own.has(Leaves::USER_CODE) || code.own.has(Leaves::OPAQUE);
        let functions = self.code.iter().filter(|(how, ..)| *how == Use::Call);
        let unread = functions.filter(|(.., code)| code.body.is_none() && is_source(code));
        unread.map(|(_, name, _)| name.as_str()).collect()
    }

    /// Notes the footprints of all names, by the relations that the tables have.
    pub fn note_footprints(&self, tables: &mut Tables) {
        let causes = Vec::from_iter(BTreeMap::from_iter(tables.causes.clone()));
        let is_reference = |relation: &Relation| relation.distribution == Distribution::Reference;
        let references = (tables.relations.iter()).filter(|(_, relations)| relations.iter().any(is_reference));
        let references = Vec::from_iter(references.map(|(name, _)| name.clone()));
        let (own, users) = (self.own_footprints(tables, &references), self.users(tables));
        let mut found = self.follow_calls(own.clone(), &users, &causes, &HashSet::new());
        let forwarded = Vec::from_iter(self.forwardable.iter().filter(|trigger| {
            let of_function = found.get(&(Use::Call, &trigger.function));
            of_function.is_some_and(|[it, ..]| trigger.suits(it.footprint, it.tie))
        }));
        tables.forwarded = Forwarded::default();
        // Their functions use no sharded table, so they fire none of each other.
        if !forwarded.is_empty() {
            let pairs = forwarded.iter().map(|it| [&*it.table, &*it.function]).collect();
            found = self.follow_calls(own, &users, &causes, &pairs);
            tables.forwarded.triggers = Some(Arc::new(ForwardedTriggers {
                labels: forwarded.iter().map(|trigger| trigger.label.clone()).collect(),
                settings: self.settings.clone(),
            }));
        }
        conclude(&found, &causes, tables);
        // Any dynamic SQL may fire such a trigger, which runs when nobody watches.
        let uses_all = |name: &String| tables.calls.get(name).is_some_and(|it| it.shards == Shards::All);
        if self.deferred.iter().any(uses_all) {
            tables.unread.clear();
        }
    }

    /// Adds to each name what the code needs that it runs. `forwarded` has tables, each with the function of a trigger.
    fn follow_calls<'a>(
        &self,
        mut open: Vec<(Usage<&'a str>, Found<'a>)>,
        users: &Users<'a>,
        causes: &[(String, String)],
        forwarded: &HashSet<[&str; 2]>,
    ) -> Findings<'a> {
        let (unread, mut footprints) = (self.unread(), Findings::new());
        while let Some(((how, name, events), mut more)) = open.pop() {
            let is_declared = how == Use::Call && self.declared.contains(name);
            if is_declared || how == Use::Call && self.proven.contains(name) {
                more.footprint.shards = more.footprint.shards.min(Shards::Own);
                more.footprint.has_transition_table &= !is_declared;
            }
            let cause = causes.binary_search_by_key(&name, |(function, _)| function).ok();
            more.cause =
                (cause.filter(|_| how == Use::Call).or(more.cause)).filter(|_| more.footprint.shards == Shards::All);
            more.is_seen &= !(how == Use::Call && unread.contains(name));
            if how == Use::Call {
                // Nothing takes events to `main` after a commit has begun.
                more.footprint.main |= more.forwards && self.deferred.iter().any(|function| function == name);
                more.cause_of_main = more.footprint.main.then_some(name);
            }
            let each = footprints.get(&(how, name)).copied().unwrap_or_default();
            let grown = Vec::from_iter(events.places().filter(|at| each[*at].and(more) != each[*at]));
            for &at in &grown {
                footprints.entry((how, name)).or_default()[at] = each[at].and(more);
            }
            let users = users.get(&(how, key(name))).into_iter().flatten();
            let concerned = users.filter(|(used, _)| used.places().any(|at| grown.contains(&at)));
            more.tie = more.tie.of_caller();
            open.extend(concerned.map(|(_, user @ (_, table, events))| {
                let is_trigger = how == Use::Call && [Events::INSERT, Events::UPDATE, Events::DELETE].contains(events);
                match is_trigger && forwarded.contains(&[table, name]) {
                    true => (*user, more.forwarded()),
                    false => (*user, more),
                }
            }));
        }
        footprints
    }

    /// What each name needs without the code that it runs.
    fn own_footprints<'a>(&'a self, tables: &Tables, references: &'a [String]) -> Vec<(Usage<&'a str>, Found<'a>)> {
        let (of_rows, mut all) = (footprints_of_rows(tables), Vec::new());
        for (how, name, code) in &self.code {
            let mut own = match &code.body {
                Some(body) => of_body(code, body, tables),
                None => own_footprint(code, &of_rows),
            };
            // Another cell would not keep it to the numbers that it has borrowed.
            if tables.loans.is_some() && draws_by_itself(code) {
                own = own.and(Found::at(Footprint::MAIN));
            }
            own.tie = own.tie.max(Tie::of(code));
            all.push(((*how, name.as_str(), code.events), own));
        }
        let undeclared = (self.transitions.iter()).filter(|(_, function)| !self.declared.contains(function));
        let whole = Footprint {
            has_transition_table: true,
            ..Footprint::default()
        };
        let of_tables = references
            .iter()
            .map(|name| (name, Footprint::BROADCASTS))
            .chain(undeclared.map(|(table, _)| (table, whole)));
        all.extend(of_tables.map(|(name, footprint)| ((Use::Write, name.as_str(), Events::ALL), Found::at(footprint))));
        all
    }

    /// For each name: who runs its code, and by which of its events.
    fn users(&self, tables: &Tables) -> Users<'_> {
        let mut users = Users::new();
        for (how, name, code) in &self.code {
            let uses = match &code.body {
                Some(body) => uses_of_body(code, body, tables),
                None => Vec::from_iter((code.uses.iter()).map(|(how, word)| (*how, word.clone(), Events::ALL))),
            };
            for (used, word, events) in uses {
                for used in [used].into_iter().chain((used == Use::Write).then_some(Use::Read)) {
                    let user = (events, (*how, name.as_str(), code.events));
                    users.entry((used, word.clone())).or_default().push(user);
                }
            }
        }
        for [(source, cause), (target, events)] in &self.cascades {
            let user = (*events, (Use::Write, source.as_str(), *cause));
            users.entry((Use::Write, key(target))).or_default().push(user);
        }
        users
    }
}

fn conclude(by_event: &Findings<'_>, causes: &[(String, String)], tables: &mut Tables) {
    let mut footprints = HashMap::new();
    (tables.writes_by_event, tables.causes_by_event, tables.causes_of_main) = Default::default();
    tables.causes_of_reads.clear();
    for (&(how, name), each) in by_event {
        footprints.insert((how, name), each.iter().copied().fold(Found::default(), Found::and));
        if how == Use::Write && each.iter().any(|found| found.footprint.shards == Shards::All) {
            let cause = |found: Found<'_>| found.cause.map(|at| causes[at].1.clone());
            tables.causes_by_event.insert(name.to_owned(), each.map(cause));
        }
        let (whole, can_forward) = (each.map(Found::whole_footprint), each.map(Found::can_forward));
        if how == Use::Read
            && let Some(at) = each[0].cause
        {
            tables.causes_of_reads.insert(name.to_owned(), causes[at].1.clone());
        }
        if whole.iter().any(|footprint| *footprint != whole[0]) {
            tables.writes_by_event.insert(name.to_owned(), whole);
        }
        if how == Use::Write && can_forward.contains(&true) {
            tables.forwarded.writes.insert(name.to_owned(), can_forward);
        } else if how == Use::Call && can_forward[0] {
            tables.forwarded.calls.insert(name.to_owned());
        }
        let is_sharded =
            (tables.relations.get(name).into_iter().flatten()).any(|it| it.distribution.sharded().is_some());
        if how == Use::Write && is_sharded && each.iter().any(|found| found.cause_of_main.is_some()) {
            let functions = each.map(|found| found.cause_of_main.map(String::from));
            tables.causes_of_main.insert(name.to_owned(), functions);
        }
    }
    // The text '5' has another shard than the number.
    tables.arguments.retain(|function, argument| {
        let used = footprints
            .get(&(Use::Call, function.as_str()))
            .map_or(0, |found| found.key_types);
        used & !Found::of_sharded(argument.key_type).key_types == 0
    });
    let uses_all = footprints
        .iter()
        .filter(|(_, found)| found.footprint.shards == Shards::All);
    let (seen, unread): (Vec<_>, Vec<_>) = uses_all.partition(|(_, found)| found.is_seen || found.opens_cursor);
    tables.unread = unread.iter().map(|((_, name), _)| (*name).to_owned()).collect();
    for ((_, name), _) in seen {
        tables.unread.remove(*name);
    }
    (tables.calls, tables.reads, tables.writes, tables.seeds) = Default::default();
    for ((how, name), found) in footprints {
        found.note(how, name.to_owned(), tables);
    }
}

/// What a `DO` block does with the seed. No catalogue has its code.
pub(crate) fn seed_of(code: &Code, seeds: &Seeds) -> Seed {
    let of_word = |(how, word): &(Use, String)| match how {
        Use::Call => [Some(seeds.of_call(word)), None],
        Use::Write => [seeds.reads.get(word).copied(), seeds.writes.get(word).copied()],
        Use::Read | Use::Implicit | Use::Login => [seeds.reads.get(word).copied(), None],
    };
    code.uses
        .iter()
        .flat_map(of_word)
        .flatten()
        .fold(seeds.implicit, Seed::and)
}

/// What a word of a source needs if it names a table.
fn footprints_of_rows(tables: &Tables) -> HashMap<String, Found<'static>> {
    let mut footprints = HashMap::from(["notify", "listen"].map(|word| (word.to_owned(), Found::at(Footprint::MAIN))));
    for (name, relations) in &tables.relations {
        let found = footprints.entry(key(name)).or_default();
        for relation in relations {
            *found = found.and(of_relation(relation));
        }
    }
    footprints
}

fn of_relation(relation: &Relation) -> Found<'static> {
    match &relation.distribution {
        Distribution::View => Found::default(),
        Distribution::Reference => Found {
            has_reference: true,
            ..Found::default()
        },
        Distribution::Main => Found::at(Footprint::MAIN),
        Distribution::Tenant => Found::of_sharded(KeyType::Text),
        Distribution::Sharded(table) if table.is_child() => Found {
            key_types: 0,
            ..Found::of_sharded(table.key_type)
        },
        Distribution::Sharded(table) => Found::of_sharded(table.key_type),
    }
}

/// The functions that a body calls. Its words count too: the grammar takes some names of functions for key words.
fn calls_of_body(code: &Code, body: &Body) -> Vec<String> {
    let words = code.uses.iter().filter(|(how, _)| *how == Use::Call);
    let calls = body.calls.iter().map(|name| key(name));
    words.map(|(_, word)| word.clone()).chain(calls).collect()
}

/// What a body needs by itself.
fn of_body(code: &Code, body: &Body, tables: &Tables) -> Found<'static> {
    let mut own = Found::at(Footprint {
        main: body.needs_main,
        ..Footprint::default()
    });
    own = (calls_of_body(code, body).iter()).fold(own, |own, name| own.and(of_built_in(name)));
    for named in &body.relations {
        let all = tables.relations.get(&named.name).into_iter().flatten();
        let meant = all.filter(|relation| named.schema.as_ref().is_none_or(|schema| *schema == relation.schema));
        own = meant.map(of_relation).fold(own, Found::and);
    }
    own
}

/// The names whose code a body runs.
fn uses_of_body(code: &Code, body: &Body, tables: &Tables) -> Vec<Usage<String>> {
    let fields = body.fields.iter().filter(|name| tables.row_functions.contains(*name));
    let calls = calls_of_body(code, body)
        .into_iter()
        .chain(fields.map(|name| key(name)));
    let types = body.types.iter().filter(|name| !tables.relations.contains_key(*name));
    let relations = body.relations.iter().map(|named| match named.written {
        Some(events) => (Use::Write, key(&named.name), events),
        None => (Use::Read, key(&named.name), Events::ALL),
    });
    let calls = calls.map(|name| (Use::Call, name, Events::ALL));
    let types = types.map(|name| (Use::Read, key(name), Events::ALL));
    calls.chain(types).chain(relations).collect()
}

fn of_built_in(name: &str) -> Found<'static> {
    let found = Found::at(Footprint::of_built_in(name));
    Found {
        seed: Seed::of_built_in(name),
        tie: if name == "pg_notify" { Tie::None } else { found.tie },
        ..found
    }
}

/// A column's default has the triggers of its table, and does not count.
fn draws_by_itself(code: &Code) -> bool {
    code.own.has(Leaves::MOVES_SEQUENCE) && code.uses.iter().any(|(_, word)| word == "nextval")
}

fn changes_schema(code: &Code) -> bool {
    let is_verb = |word: &str| matches!(word, "create" | "alter" | "drop" | "grant" | "revoke");
    code.uses.iter().any(|(how, word)| *how != Use::Call && is_verb(word))
}

fn own_footprint(code: &Code, of_rows: &HashMap<String, Found<'static>>) -> Found<'static> {
    let own = Footprint {
        main: code.own.has(Leaves::HOLDS) && !code.own.has(Leaves::OPAQUE) || code.own.has(Leaves::CHANGES_ROLES),
        shards: match code.own.has(Leaves::OPAQUE) {
            true => Shards::All,
            false => Shards::None,
        },
        broadcast: match code.own.has(Leaves::OPAQUE) || code.own.has(Leaves::CHANGES_ROLES) || changes_schema(code) {
            true => Broadcast::Code,
            false => Broadcast::None,
        },
        has_transition_table: false,
    };
    let of_word = |(how, word): &(Use, String)| match how {
        Use::Call => of_built_in(word),
        Use::Read | Use::Write | Use::Implicit | Use::Login => of_rows.get(word).copied().unwrap_or_default(),
    };
    Found {
        opens_cursor: code.uses.iter().any(|(_, word)| word == "open"),
        ..code.uses.iter().map(of_word).fold(Found::at(own), Found::and)
    }
}
