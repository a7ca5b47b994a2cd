//! A custom setting that a client has never set does not exist for it, although other clients have set it.
//!
//! No statement makes a server connection forget such a name. So a client whose transaction may read it gets a connection
//! that has never had it. Code that reads it through `NULLIF(…, '')` cannot tell, and shares all connections.

use synapse_shard_classify::{CustomNames, Effect, Verdict};

use crate::backend::InternalQuery;
use crate::settings::literal;
use crate::state::Status;
use crate::{Backend, Binding, Problem, Relay, Sent, Settings, Stalled};

/// The custom settings of a session.
#[derive(Debug, Default)]
pub(crate) struct Customs {
    /// Those that it has set.
    set: CustomNames,
    /// Those that its transactions may have read.
    read: CustomNames,
    pub(crate) check: Check,
}

/// Where the question stands whether the next statement would read a `''`.
#[derive(Debug, Default)]
pub(crate) enum Check {
    #[default]
    NotAsked,
    Asked,
    Failed(Box<Problem>),
}

/// How well an idle connection suits a client, from the best to the worst.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fit {
    /// It needs no preparation.
    Ready,
    /// It has to get the client's state.
    Usable,
    /// It would get custom settings that it lacks so far. Other clients may need it without them.
    Spare,
    /// It has another client's custom setting, which this one may read.
    Unfit,
}

impl Customs {
    pub(crate) fn at_start(startup: &Settings) -> Self {
        Customs {
            set: CustomNames::of(startup.iter().map(|(name, _)| name)),
            ..Customs::default()
        }
    }
}

/// How well this connection suits this client.
#[must_use]
pub fn fit(relay: &Relay, backend: &Backend) -> Fit {
    let Customs { set, read, .. } = &relay.customs;
    if backend.customs.exceeds(set, read) {
        Fit::Unfit
    } else if set.exceeds(&backend.customs, read) {
        Fit::Spare
    } else if relay.fits(backend) {
        Fit::Ready
    } else {
        Fit::Usable
    }
}

/// The connection may have each setting of its client from now on.
pub(crate) fn mark(binding: &mut Binding<'_>) {
    binding.backend.customs.add(&binding.relay.customs.set);
}

/// The server has said that a setting exists. `has_value`: it is not at its default.
pub(crate) fn found(binding: &mut Binding<'_>, name: &str, has_value: bool) {
    if has_value || !binding.backend.customs.has(name) {
        binding.relay.customs.set.add(&CustomNames::of([name]));
        mark(binding);
    }
}

/// Runs the transaction again on a new connection, if the next statement could meet another client's setting on this one.
/// Most often the transaction has done nothing yet, or only changed settings.
pub(crate) fn provide_for(binding: &mut Binding<'_>, verdict: &Verdict) -> Sent {
    let statement = &verdict.customs;
    if statement.is_empty() {
        return Ok(());
    }
    let Customs { set, read, .. } = &mut binding.relay.customs;
    set.add(&statement.sets);
    read.add(&statement.reads);
    read.add(&statement.may_read);
    let [meets, may_meet] = [&statement.reads, &statement.may_read].map(|it| binding.backend.customs.exceeds(set, it));
    mark(binding);
    if (meets || may_meet) && binding.can_start_over() {
        binding.drain()?;
        return binding.start_over();
    }
    match &statement.reads {
        CustomNames::These(names) if meets => refuse_empty(binding, names.iter(), verdict.effect),
        CustomNames::None | CustomNames::These(_) | CustomNames::Any => Ok(()),
    }
}

/// Only the server knows whether a setting has a default, from an extension or a file, which it has gone back to.
fn refuse_empty<'a>(binding: &mut Binding<'_>, names: impl Iterator<Item = &'a String>, effect: Effect) -> Sent {
    let (set, on_server) = (&binding.relay.customs.set, &binding.backend.customs);
    let names = names.filter(|name| on_server.has(name) && !set.has(name));
    let names = Vec::from_iter(names.map(|name| literal(name.as_bytes()))).join(", ");
    let check = format!(
        "DECLARE v_name pg_catalog.text; BEGIN FOREACH v_name IN ARRAY ARRAY[{names}] LOOP \
         IF pg_catalog.current_setting(v_name, true) OPERATOR(pg_catalog.=) '' THEN \
         RAISE feature_not_supported USING MESSAGE = pg_catalog.format('another client has left %s empty', v_name), \
         DETAIL = 'This session has not set it, and cannot change its server connection now.', \
         HINT = 'Set it first, or read it as NULLIF(current_setting(name, true), '''').'; END IF; END LOOP; END"
    );
    let check = format!("DO '{}'", check.replace('\'', "''"));
    if binding.relay.exchange.must_come_first(effect) {
        binding.drain()?;
        return match std::mem::take(&mut binding.relay.customs.check) {
            Check::NotAsked => {
                binding.backend.internal_query(InternalQuery::Unset, &check);
                binding.relay.customs.check = Check::Asked;
                Err(Stalled)
            }
            Check::Asked => Ok(()),
            Check::Failed(problem) => binding.refuse_statement(*problem),
        };
    }
    if binding.relay.exchange.block != Status::Failed {
        binding.run(&check);
    }
    Ok(())
}
