//! Gets a statement its plan. The home says each time what its names mean, so a plan is never older than they are.

use std::collections::HashMap;
use std::sync::{Arc, Mutex};

use synapse_shard_classify::Catalog;
use synapse_shard_gather::{Depth, Facts, Form, Gathered, Plan, Reading, Refusal, Spreads, Wanted};
use synapse_shard_relay::wire::{FromServer, values};
use synapse_shard_relay::{Across, Aside, Bound, Isolation, Keep, Problem, Relay, Results};

use super::{Branches, Run, firsts, messages, refused};
use crate::lock;
use crate::span::ask::Failure;

/// The size of one generation of plans.
const GENERATION_BYTES: usize = 4 << 20;
/// A plan has its statement's text about so many times.
const TEXTS_IN_PLAN: usize = 6;
/// What the catalogue may say of one statement.
const FACTS_BYTES_MAX: usize = 16 << 20;

/// The plans of all sessions, in two generations. What nobody has used for a whole generation goes.
#[derive(Default)]
pub(crate) struct Plans(Mutex<Generations>);

#[derive(Default)]
struct Generations {
    young: HashMap<blake3::Hash, Arc<Known>>,
    old: HashMap<blake3::Hash, Arc<Known>>,
    young_bytes: usize,
}

struct Known {
    wanted: Wanted,
    /// The digest of the answer that it was made for.
    facts: blake3::Hash,
    plan: Arc<Plan>,
    bytes: usize,
}

impl Plans {
    fn get(&self, key: blake3::Hash) -> Option<Arc<Known>> {
        let (young, old) = {
            let mut all = lock(&self.0);
            (all.young.get(&key).cloned(), all.old.remove(&key))
        };
        young.or_else(|| old.inspect(|it| self.put(key, Arc::clone(it))))
    }

    fn put(&self, key: blake3::Hash, known: Arc<Known>) {
        let mut all = lock(&self.0);
        if all.young_bytes >= GENERATION_BYTES {
            (all.old, all.young_bytes) = (std::mem::take(&mut all.young), 0);
        }
        all.young_bytes += known.bytes;
        all.young.insert(key, known);
    }
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        refused(&refusal.what, &refusal.hint)
    }
}

/// The grammar's binding panics at a node that PostgreSQL's walker does not know.
async fn off_thread<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, Refusal> + Send + 'static,
) -> Result<T, Failure> {
    let unread = |_| {
        refused(
            "the statement needs several cells, and the endpoint cannot read it",
            "Give each sharded table its shard key.",
        )
    };
    Ok(tokio::task::spawn_blocking(work).await.map_err(unread)??)
}

fn readable(sql: &[u8], relay: &Relay) -> Result<Arc<str>, Failure> {
    let sql = str::from_utf8(sql)
        .ok()
        .filter(|it| it.is_ascii() || relay.reads_utf8());
    sql.map(Arc::from).ok_or_else(|| {
        refused(
            "the statement needs several cells, and has characters outside of ASCII",
            "Use the client encoding UTF8, or parameters.",
        )
    })
}

/// Names and types of the columns in a description.
fn columns(answer: &Aside) -> Vec<Vec<(&[u8], u32)>> {
    let descriptions = synapse_shard_relay::wire::Response::all(&answer.messages);
    let descriptions = descriptions.filter(|it| matches!(it.tag, FromServer::RowDescription | FromServer::NoData));
    descriptions
        .map(|it| it.columns().map(|(name, number, _)| (name, number)).collect())
        .collect()
}

impl Branches<'_> {
    pub(super) async fn plan(&mut self, mut across: Across, reading: Reading) -> Result<Run, Failure> {
        let (endpoint, home, relay) = (Arc::clone(&self.session.endpoint), self.home(), &self.session.relay);
        let sql = readable(&across.bound.sql, relay)?;
        let (version, catalog) = endpoint.catalog.copy();
        let key = format!(
            "{version} {} {:?} {reading:?} {:?} {sql}",
            relay.way_of_reading(),
            relay.isolation(),
            across.bound.types
        );
        let key = blake3::hash(
            &[
                self.session.opening.get("user").unwrap_or_default(),
                b"\0",
                key.as_bytes(),
            ]
            .concat(),
        );
        // Its functions may be other ones than those of the catalogue.
        let is_shared = !relay.broadcasts() && !self.session.binding(self.active).is_bound();
        let known = endpoint.plans.get(key).filter(|_| is_shared);
        let mut wanted = match (&known, Arc::clone(&sql)) {
            (Some(known), _) => known.wanted.clone(),
            (None, sql) => off_thread(move || Wanted::of(&sql)).await?,
        };
        let room = self.session.relay.room(FACTS_BYTES_MAX);
        let mut binding = self.binding(home)?;
        binding.describe_aside(&across.bound);
        binding.run_aside(&Bound::of(&wanted.query(), &[]));
        let mut asked = Aside::keeping(Keep::Messages(Arc::clone(&room)));
        asked.has_clients_text = true;
        let answer = self.answers([(home, asked)]).await?.remove(0);
        let columns = self.hear_description(&mut across, &answer)?;
        if let Some(trial) = wanted.trial() {
            self.ask_home(&Bound::of(trial, &[])).await?;
        }
        let mut facts = firsts(&answer).last().unwrap_or_default().to_vec();
        let plan = match known.filter(|it| it.facts == blake3::hash(&facts)) {
            Some(known) => Arc::clone(&known.plan),
            None => {
                let read = self.facts(&mut wanted, &mut facts).await?;
                let plan = Arc::new(
                    self.cut(&across, reading, (Arc::clone(&sql), Arc::new(read), catalog))
                        .await?,
                );
                let bytes = TEXTS_IN_PLAN * (sql.len() + plan.query.len()) + facts.len();
                let known = Known {
                    wanted,
                    facts: blake3::hash(&facts),
                    plan: Arc::clone(&plan),
                    bytes,
                };
                is_shared.then(|| endpoint.plans.put(key, Arc::new(known)));
                plan
            }
        };
        let room = self.session.relay.room(endpoint.gather_limit());
        Ok(Run {
            across,
            plan,
            columns,
            gathered: Gathered::default(),
            room,
        })
    }

    /// Gives the statement the types of all its parameters. Returns its columns.
    fn hear_description(&mut self, across: &mut Across, answer: &Aside) -> Result<Option<Vec<u8>>, Failure> {
        let mut all = synapse_shard_relay::wire::Response::all(&answer.messages)
            .skip_while(|it| it.tag != FromServer::ParameterDescription);
        let (Some(parameters), Some(rows), relay) = (all.next(), all.next(), &mut self.session.relay) else {
            return Err(Failure::Lost);
        };
        across.bound.types = relay.hear_parameters(parameters);
        if !across.bound.is_whole() && across.portal.is_none() && across.verdict.route.iter().any(|it| it.is_explain) {
            let what = "EXPLAIN needs several cells, and has parameters without values";
            return Err(refused(what, "Write values in their place, without GENERIC_PLAN."));
        } else if !across.bound.is_whole() {
            let (code, count) = (
                if across.portal.is_some() { "08P01" } else { "42P02" },
                across.bound.types.len(),
            );
            return Err(Failure::Refused(Problem::new(
                code,
                format!("the statement needs {count} parameters, and has got others"),
            )));
        }
        Ok((rows.tag == FromServer::RowDescription).then(|| relay.translated(rows)))
    }

    /// Asks again until it has the names within all views. `answer` is the last one.
    async fn facts(&mut self, wanted: &mut Wanted, answer: &mut Vec<u8>) -> Result<Facts, Failure> {
        loop {
            let (mut own, last) = (std::mem::take(wanted), answer.clone());
            let grow = move || own.hear(&last).and_then(|facts| Ok((own.grow(&facts)?, own, facts)));
            let (has_grown, facts);
            (has_grown, *wanted, facts) = off_thread(grow).await?;
            if !has_grown {
                return Ok(facts);
            }
            *answer = firsts(&self.ask_home(&Bound::of(&wanted.query(), &[])).await?)
                .last()
                .unwrap_or_default()
                .to_vec();
        }
    }

    async fn ask_home(&mut self, statement: &Bound) -> Result<Aside, Failure> {
        let (home, room) = (self.home(), self.session.relay.room(FACTS_BYTES_MAX));
        self.binding(home)?.run_aside(statement);
        self.answer(home, Keep::Messages(room)).await
    }

    /// The server has the last word on each cut. If it takes none, the client gets its own error or `0A000`.
    async fn cut(
        &mut self,
        across: &Across,
        reading: Reading,
        (sql, facts, catalog): (Arc<str>, Arc<Facts>, Arc<Catalog>),
    ) -> Result<Plan, Failure> {
        let spreads = match self.session.relay.isolation() {
            _ if across.needs_home() => Spreads::Nothing,
            Isolation::ReadCommitted => Spreads::Queries,
            Isolation::RepeatableRead | Isolation::Serializable => Spreads::QueriesAndCopies,
        };
        let (home, mut first) = (self.home(), None::<Problem>);
        for depth in [Depth::Best, Depth::Tables] {
            let (sql, facts, own) = (Arc::clone(&sql), Arc::clone(&facts), Arc::clone(&catalog));
            let cut = move || {
                Plan::of(
                    &sql,
                    &facts,
                    own.tables.as_ref().unwrap_or(&Default::default()),
                    depth,
                    spreads,
                    reading,
                )
            };
            self.binding(home)?.backend.ask("SAVEPOINT synapse_cut");
            let tried = async {
                let mut plan = off_thread(cut).await?;
                self.prove(&mut plan, &across.bound).await.map(|()| plan)
            };
            let tried = tried.await;
            let undo = if tried.is_ok() { "" } else { "ROLLBACK TO synapse_cut; " };
            if matches!(tried, Ok(_) | Err(Failure::Refused(_))) {
                self.binding(home)?.backend.ask(&format!("{undo}RELEASE synapse_cut"));
                self.answer(home, Keep::Nothing).await?;
            }
            match tried {
                Ok(mut plan) => {
                    plan.reasons.extend(first.map(|it| it.message));
                    let finish = move || {
                        plan.finish(catalog.tables.as_ref().unwrap_or(&Default::default()));
                        Ok(plan)
                    };
                    return off_thread(finish).await;
                }
                // A constant that fails may never be needed in the next cut.
                Err(Failure::Refused(problem))
                    if is_of_cut(&problem) || depth == Depth::Best && problem.code.starts_with("22") =>
                {
                    tracing::debug!(?depth, code = problem.code, "a server has not taken a cut");
                    first.get_or_insert(problem);
                }
                Err(failure) => return Err(failure),
            }
        }
        Err(Failure::Refused(match first {
            Some(problem) if problem.code == "0A000" => problem,
            first => Problem::new(
                "0A000",
                "the statement needs several cells, and the endpoint cannot cut it",
            )
            .detail(
                &first
                    .map(|it| format!("Of a piece the server says: {}.", it.message))
                    .unwrap_or_default(),
            )
            .hint("Give each sharded table its shard key, so that one cell can answer."),
        }))
    }

    /// Learns the types of all parts. The rest must then have the columns of the statement.
    async fn prove(&mut self, plan: &mut Plan, statement: &Bound) -> Result<(), Failure> {
        let (home, count) = (self.home(), statement.types.len());
        plan.fits_behind(count)?;
        while let Some(question) = plan.question(count) {
            let empty = vec![&b"{}"[..]; question.parameters.len()];
            let answer = self
                .ask_home(&statement.with(&question.sql, &empty, Results::Text))
                .await?;
            let forms = self.forms(&answer).await?;
            plan.hear(forms)?;
        }
        let (rest, room) = (plan.query_of_rest(count), self.session.relay.room(FACTS_BYTES_MAX));
        if rest.sql == plan.query {
            return Ok(());
        }
        let mut binding = self.binding(home)?;
        for sql in [&plan.query, &rest.sql] {
            binding.describe_aside(&statement.with(sql, &[], Results::Text));
        }
        match &columns(&self.answer(home, Keep::Messages(room)).await?)[..] {
            [own, of_rest] if own == of_rest => Ok(()),
            _ => Err(refused(
                "the statement needs several cells, and would have other columns after the cut",
                "Name the columns of a whole row, or give each sharded table its shard key.",
            )),
        }
    }

    /// Only a description has the modifier of a type, and only the server can spell it.
    async fn forms(&mut self, answer: &Aside) -> Result<Vec<Form>, Failure> {
        let (Some(description), Some(row)) = (
            messages(answer, FromServer::RowDescription).next(),
            messages(answer, FromServer::DataRow).next(),
        ) else {
            return Err(Failure::Lost);
        };
        let mut forms = values(row.body)
            .next()
            .flatten()
            .and_then(Form::all)
            .unwrap_or_default();
        let modifier = |(.., form): (_, _, &[u8])| {
            form.get(2..)
                .and_then(<[u8]>::first_chunk)
                .map_or(-1, |it| i32::from_be_bytes(*it))
        };
        let modifiers = Vec::from_iter(description.columns().skip(1).map(modifier));
        let mut modified = Vec::from_iter(
            forms
                .iter_mut()
                .zip(modifiers)
                .filter(|(form, it)| *it >= 0 && !form.is_domain),
        );
        let spelling = |(form, it): &(&mut Form, i32)| format!("(pg_catalog.format_type({}, {it}))", form.number);
        if !modified.is_empty() {
            let sql = format!("VALUES {}", Vec::from_iter(modified.iter().map(spelling)).join(", "));
            for ((form, _), name) in modified
                .iter_mut()
                .zip(firsts(&self.ask_home(&Bound::of(&sql, &[])).await?))
            {
                form.modified = str::from_utf8(name).ok().map(String::from);
            }
        }
        Ok(forms)
    }
}

/// Whether the cut is to blame: the server has accepted the client's own text. Rights are checked only when a text runs.
fn is_of_cut(problem: &Problem) -> bool {
    problem.code.starts_with("42") && problem.code != "42501" || ["0A000", "54011"].contains(&&*problem.code)
}
