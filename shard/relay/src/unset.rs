//! A custom setting that a client has never set does not exist for it, although other clients have set it.
//!
//! No statement makes a server connection forget such a name. So a client whose transaction may read it gets a connection
//! that has never had it. Code that reads it through `NULLIF(…, '')` cannot tell, and shares all connections.

use synapse_shard_classify::{CustomNames, CustomSettings};

use crate::{Backend, Binding, Problem, Relay, Sent, Settings};

/// The custom settings of a session.
#[derive(Debug, Default)]
pub(crate) struct Customs {
    /// Those that it has set.
    set: CustomNames,
    /// Those that its transactions may have read.
    read: CustomNames,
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
            read: CustomNames::None,
        }
    }
}

/// How well this connection suits this client.
#[must_use]
pub fn fit(relay: &Relay, backend: &Backend) -> Fit {
    let Customs { set, read } = &relay.customs;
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
pub(crate) fn provide_for(binding: &mut Binding<'_>, statement: &CustomSettings) -> Sent {
    if statement.is_empty() {
        return Ok(());
    }
    let Customs { set, read } = &mut binding.relay.customs;
    set.add(&statement.sets);
    read.add(&statement.reads);
    read.add(&statement.may_read);
    let [meets, may_meet] = [&statement.reads, &statement.may_read].map(|it| binding.backend.customs.exceeds(set, it));
    mark(binding);
    if (meets || may_meet) && binding.can_start_over() {
        binding.drain()?;
        return binding.start_over();
    } else if meets {
        let problem = Problem::new(
            "0A000",
            "this statement reads a setting that another client has left as ''",
        )
        .detail("The session has not set it, and cannot change its server connection now.")
        .hint("Set it first, or read it as NULLIF(current_setting(name, true), '').");
        return binding.refuse_statement(problem);
    }
    Ok(())
}
