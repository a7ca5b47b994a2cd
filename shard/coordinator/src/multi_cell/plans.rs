//! Gets a statement its plan. The first branch says each time what its names mean, so a plan is never older than they are.

use std::sync::Arc;

use synapse_shard_classify::Catalog;
use synapse_shard_planner::{Depth, Facts, Form, Gathered, Plan, Reading, Refusal, Spreads, Wanted};
use synapse_shard_relay::wire::{FromServer, Response, put, values};
use synapse_shard_relay::{Bound, InternalExchange, Keep, Problem, Relay, Results, internal};

use crate::branches::Branches;
use crate::branches::ask::Failure;
use crate::decide::is_utf8;
use crate::distributed::changes_session;
use crate::multi_cell::Query;
use crate::multi_cell::recent::Recent;
use crate::multi_cell::run::{Run, firsts, messages, refused};
use crate::multi_cell::short::history::History;
use crate::port::{Cells, Host};
use crate::routing::Isolation;

/// A plan has its statement's text about so many times.
pub(super) const TEXTS_IN_PLAN: usize = 6;
/// What the catalogue may say of one statement.
const FACTS_BYTES_MAX: usize = 16 << 20;

/// The plans of all sessions.
#[derive(Default)]
pub struct Plans {
    known: Recent<Known>,
    pub(super) histories: Recent<History>,
}

struct Known {
    wanted: Wanted,
    /// The digest of the answer that it was made for.
    facts: blake3::Hash,
    plan: Arc<Plan>,
}

impl From<Refusal> for Failure {
    fn from(refusal: Refusal) -> Self {
        refused(&refusal.what, &refusal.hint)
    }
}

/// The grammar's binding panics at a node that PostgreSQL's walker does not know.
async fn off_thread<T: Send + 'static>(
    host: &impl Host,
    work: impl FnOnce() -> Result<T, Refusal> + Send + 'static,
) -> Result<T, Failure> {
    let unread = || {
        refused(
            "the statement needs several cells, and the endpoint cannot read it",
            "Give each sharded table its shard key.",
        )
    };
    Ok(host.compute(work).await.ok_or_else(unread)??)
}

fn readable(sql: &[u8], relay: &Relay) -> Result<Arc<str>, Failure> {
    let sql = str::from_utf8(sql).ok().filter(|sql| sql.is_ascii() || is_utf8(relay));
    sql.map(Arc::from).ok_or_else(|| {
        refused(
            "the statement needs several cells, and has characters outside of ASCII",
            "Use the client encoding UTF8, or parameters.",
        )
    })
}

/// Names and types of the columns in a description.
fn columns(answer: &InternalExchange) -> Vec<Vec<(&[u8], u32)>> {
    let descriptions = Response::all(&answer.messages);
    let descriptions =
        descriptions.filter(|message| matches!(message.tag, FromServer::RowDescription | FromServer::NoData));
    descriptions
        .map(|description| description.columns().map(|(name, number, _)| (name, number)).collect())
        .collect()
}

/// All that a plan depends on, besides the server's answer. `version` is that of the catalogue.
pub(super) fn key(
    branches: &mut Branches<'_, impl Cells>,
    statement: &Bound,
    version: u64,
    reading: Reading,
) -> blake3::Hasher {
    let (meaning, isolation) = (branches.relay().meaning(), branches.state().isolation());
    let session = format!("\0{version} {meaning} {isolation:?} {reading:?} {:?} ", statement.types);
    let (user, mut key) = (branches.cells.startup().get("user"), blake3::Hasher::new());
    for part in [user.unwrap_or_default(), session.as_bytes(), &statement.sql, b"\0"] {
        key.update(part);
    }
    key
}

pub(super) async fn plan(
    branches: &mut Branches<'_, impl Cells>,
    mut query: Query,
    reading: Reading,
) -> Result<Run, Failure> {
    let (host, first_cell) = (branches.host, branches.first());
    let (sql, (version, catalog)) = (readable(&query.bound.sql, branches.relay())?, host.catalog());
    let key = key(branches, &query.bound, version, reading).finalize();
    // Such a session's functions may be other ones than those of the catalogue.
    let is_shared = !branches.distributed().broadcasting.has_begun() && !branches.turn().binding.is_bound();
    let known = host.plans().known.get(key).filter(|_| is_shared);
    let mut wanted = match (&known, Arc::clone(&sql)) {
        (Some(known), _) => known.wanted.clone(),
        (None, sql) => off_thread(branches.host, move || Wanted::of(&sql)).await?,
    };
    let room = branches.relay().room(FACTS_BYTES_MAX);
    let mut turn = branches.turn_in(first_cell)?;
    internal::describe(&mut turn.binding, &query.bound);
    internal::run(&mut turn.binding, &Bound::of(&wanted.query(), &[]));
    let mut asked = InternalExchange::keeping(Keep::Messages(Arc::clone(&room)));
    asked.has_clients_text = true;
    let answer = branches.answers(vec![(first_cell, asked)]).await?.remove(0);
    let from_parameters =
        Response::all(&answer.messages).skip_while(|message| message.tag != FromServer::ParameterDescription);
    let mut description = Vec::new();
    for message in from_parameters.take(2) {
        put(&mut description, message.tag, &[message.body]);
    }
    let columns = hear_description(branches.relay(), &mut query, &description)?;
    if let Some(trial) = wanted.trial() {
        ask_first(branches, &Bound::of(trial, &[])).await?;
    }
    let mut said = firsts(&answer).last().unwrap_or_default().to_vec();
    let plan = match known.filter(|known| known.facts == blake3::hash(&said)) {
        Some(known) => Arc::clone(&known.plan),
        None => {
            let read = facts(branches, &mut wanted, &mut said).await?;
            let plan =
                Arc::new(make_plan(branches, &query, reading, (Arc::clone(&sql), Arc::new(read), catalog)).await?);
            let bytes = TEXTS_IN_PLAN * (sql.len() + plan.query.len()) + said.len();
            let known = Known {
                wanted,
                facts: blake3::hash(&said),
                plan: Arc::clone(&plan),
            };
            if is_shared {
                host.plans().known.put(key, Arc::new(known), bytes);
            }
            plan
        }
    };
    query.follow(&plan);
    let room = branches.relay().room(host.limits().gather_bytes);
    Ok(Run {
        query,
        plan,
        columns,
        description,
        gathered: Gathered::default(),
        room,
        kept: None,
    })
}

/// Gives the statement the types of all its parameters. Returns its columns.
pub(super) fn hear_description(
    relay: &mut Relay,
    query: &mut Query,
    description: &[u8],
) -> Result<Option<Vec<u8>>, Failure> {
    let mut all = Response::all(description);
    let (Some(parameters), Some(rows)) = (all.next(), all.next()) else {
        return Err(Failure::Lost);
    };
    // No server binds the client's own statement, and so none says that its columns have changed.
    let known = query.shape.as_ref().and_then(|shape| shape.get());
    if let Some(problem) = known.and_then(|known| known.change_in(parameters, rows)) {
        return Err(Failure::Refused(problem));
    }
    query.bound.types = relay.hear_parameters(parameters);
    if !query.bound.is_whole() && query.portal.is_none() && query.verdict.route.iter().any(|route| route.is_explain) {
        let what = "EXPLAIN needs several cells, and has parameters without values";
        return Err(refused(what, "Write values in their place, without GENERIC_PLAN."));
    } else if !query.bound.is_whole() {
        let (code, count) = (
            if query.portal.is_some() { "08P01" } else { "42P02" },
            query.bound.types.len(),
        );
        return Err(Failure::Refused(Problem::new(
            code,
            format!("the statement needs {count} parameters, and has got others"),
        )));
    } else if query.bound.has_now() {
        let what = "a parameter is the time 'now', which differs from cell to cell";
        return Err(refused(what, "Write now(), or send the time itself."));
    }
    Ok((rows.tag == FromServer::RowDescription).then(|| relay.describe_to_client(rows)))
}

/// Asks again until it has the names within all views. `answer` is the last one.
async fn facts(
    branches: &mut Branches<'_, impl Cells>,
    wanted: &mut Wanted,
    answer: &mut Vec<u8>,
) -> Result<Facts, Failure> {
    loop {
        let (mut own, last) = (std::mem::take(wanted), answer.clone());
        let grow = move || own.hear(&last).and_then(|facts| Ok((own.grow(&facts)?, own, facts)));
        let (has_grown, facts);
        (has_grown, *wanted, facts) = off_thread(branches.host, grow).await?;
        if !has_grown {
            return Ok(facts);
        }
        *answer = firsts(&ask_first(branches, &Bound::of(&wanted.query(), &[])).await?)
            .last()
            .unwrap_or_default()
            .to_vec();
    }
}

async fn ask_first(branches: &mut Branches<'_, impl Cells>, statement: &Bound) -> Result<InternalExchange, Failure> {
    let (first_cell, room) = (branches.first(), branches.relay().room(FACTS_BYTES_MAX));
    branches.put(first_cell, statement)?;
    branches.answer(first_cell, Keep::Messages(room)).await
}

/// The server has the last word on each plan. If it takes none, the client gets its own error or `0A000`.
async fn make_plan(
    branches: &mut Branches<'_, impl Cells>,
    query: &Query,
    reading: Reading,
    (sql, facts, catalog): (Arc<str>, Arc<Facts>, Arc<Catalog>),
) -> Result<Plan, Failure> {
    let spreads = match branches.state().isolation() {
        _ if changes_session(&query.verdict) => Spreads::Nothing,
        Isolation::ReadCommitted => Spreads::Queries,
        Isolation::RepeatableRead | Isolation::Serializable => Spreads::QueriesAndCopies,
    };
    let (first_cell, mut earliest) = (branches.first(), None::<Problem>);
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
        branches
            .turn_in(first_cell)?
            .binding
            .backend
            .ask("SAVEPOINT synapse_cut");
        let tried = async {
            let mut plan = off_thread(branches.host, cut).await?;
            prove(branches, &mut plan, &query.bound).await.map(|()| plan)
        };
        let tried = tried.await;
        let undo = if tried.is_ok() { "" } else { "ROLLBACK TO synapse_cut; " };
        if matches!(tried, Ok(_) | Err(Failure::Refused(_))) {
            branches
                .turn_in(first_cell)?
                .binding
                .backend
                .ask(&format!("{undo}RELEASE synapse_cut"));
            branches.answer(first_cell, Keep::Nothing).await?;
        }
        match tried {
            Ok(mut plan) => {
                plan.reasons.extend(earliest.map(|problem| problem.message));
                let finish = move || {
                    plan.finish(catalog.tables.as_ref().unwrap_or(&Default::default()));
                    Ok(plan)
                };
                return off_thread(branches.host, finish).await;
            }
            // A constant that fails may never be needed in the next plan.
            Err(Failure::Refused(problem))
                if is_of_plan(&problem) || depth == Depth::Best && problem.code.starts_with("22") =>
            {
                tracing::debug!(?depth, code = problem.code, "a server has not taken a cut");
                earliest.get_or_insert(problem);
            }
            Err(failure) => return Err(failure),
        }
    }
    Err(Failure::Refused(match earliest {
        Some(problem) if problem.code == "0A000" => problem,
        earliest => Problem::new(
            "0A000",
            "the statement needs several cells, and the endpoint cannot cut it",
        )
        .detail(
            &earliest
                .map(|problem| format!("Of a piece the server says: {}.", problem.message))
                .unwrap_or_default(),
        )
        .hint("Give each sharded table its shard key, so that one cell can answer."),
    }))
}

/// Learns the types of all fragments. The final query must then have the columns of the statement.
async fn prove(branches: &mut Branches<'_, impl Cells>, plan: &mut Plan, statement: &Bound) -> Result<(), Failure> {
    let (first_cell, count) = (branches.first(), statement.types.len());
    plan.fits_behind(count)?;
    while let Some(question) = plan.question(count) {
        let empty = vec![&b"{}"[..]; question.parameters.len()];
        let answer = ask_first(branches, &statement.with(&question.sql, &empty, Results::Text)).await?;
        let forms = forms(branches, &answer).await?;
        plan.hear(forms)?;
    }
    let (final_query, room) = (plan.inner_final_query(count), branches.relay().room(FACTS_BYTES_MAX));
    if final_query.sql == plan.query {
        return Ok(());
    }
    let mut turn = branches.turn_in(first_cell)?;
    for sql in [&plan.query, &final_query.sql] {
        internal::describe(&mut turn.binding, &statement.with(sql, &[], Results::Text));
    }
    match &columns(&branches.answer(first_cell, Keep::Messages(room)).await?)[..] {
        [own, of_final] if *own == of_final[..of_final.len().saturating_sub(usize::from(plan.returns_places))] => {
            Ok(())
        }
        _ => Err(refused(
            "the statement needs several cells, and would have other columns after the cut",
            "Name the columns of a whole row, or give each sharded table its shard key.",
        )),
    }
}

/// Only a description has the modifier of a type, and only the server can spell it.
async fn forms(branches: &mut Branches<'_, impl Cells>, answer: &InternalExchange) -> Result<Vec<Form>, Failure> {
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
            .map_or(-1, |bytes| i32::from_be_bytes(*bytes))
    };
    let modifiers = Vec::from_iter(description.columns().skip(1).map(modifier));
    let mut modified = Vec::from_iter(
        forms
            .iter_mut()
            .zip(modifiers)
            .filter(|(form, modifier)| *modifier >= 0 && !form.is_domain),
    );
    let spelling =
        |(form, modifier): &(&mut Form, i32)| format!("(pg_catalog.format_type({}, {modifier}))", form.number);
    if !modified.is_empty() {
        let sql = format!("VALUES {}", Vec::from_iter(modified.iter().map(spelling)).join(", "));
        for ((form, _), name) in modified
            .iter_mut()
            .zip(firsts(&ask_first(branches, &Bound::of(&sql, &[])).await?))
        {
            form.modified = str::from_utf8(name).ok().map(String::from);
        }
    }
    Ok(forms)
}

/// Whether the plan is to blame: the server has accepted the client's own text. Rights are checked only when a text runs.
fn is_of_plan(problem: &Problem) -> bool {
    problem.code.starts_with("42") && problem.code != "42501" || ["0A000", "54011"].contains(&&*problem.code)
}
