//! A transaction leaves a cell that is not its own, or whose server says that its shards are elsewhere or its snapshot is too old.

use crate::backend::{Answer, Expected, InternalQuery, Pin};
use crate::loss::REPEATS_MAX;
use crate::routing::Refusal;
use crate::state::Outcome;
use crate::wire::{Field, FromClient, FromServer, Response, put};
use crate::{Binding, Pooling, Problem, Relay, Step};

/// The SQLSTATE of `synapse.enter` and of the guard.
pub(crate) const WRONG_CELL: &[u8] = b"57P99";
/// How the guard's refusal of an old snapshot begins. The server does not translate it.
const OLD_SNAPSHOT: &[u8] = b"shards have moved since";
/// How the refusal of `synapse.enter_tenants` begins.
const OTHER_PATH: &[u8] = b"search path leads to";
/// How the detail of `synapse.check_snapshot` begins, if the transaction has locked no row. Numbers follow.
const HAS_AWAITED: &str = "It has awaited ";

impl Binding<'_> {
    /// The transaction begins again when the server has rolled it back. A connection with the session's state is closed instead.
    pub(crate) fn leave_cell(&mut self) {
        if self.has_changed_state() || self.relay.pooling == Pooling::Session {
            (self.backend.pin, self.relay.step) = (Pin::Lasting, Some(Step::Elsewhere));
        }
        self.relay.begin_again();
    }

    /// The server has answered a query that leaves its cell.
    pub(crate) fn has_left(&mut self, status: &[u8]) {
        self.backend.expected.pop_front();
        match status {
            b"I" => self.relay.step = Some(Step::Elsewhere),
            _ => self.backend.internal_query(InternalQuery::Leave, "ROLLBACK"),
        }
    }

    /// Returns whether an error says that the shards are elsewhere. If so, it has been acted on.
    pub(crate) fn follows_shards(&mut self, error: Response<'_>) -> bool {
        let is_old = error.field(Field::Code) == b"40001" && error.field(Field::Message).starts_with(OLD_SNAPSHOT);
        if self.relay.map.is_none() || error.field(Field::Code) != WRONG_CELL && !is_old {
            return self.relay.map.is_some() && self.repeats_after_parts(error);
        }
        let (can_repeat, broadcasts) = (self.can_repeat_checked(), self.relay.broadcasts());
        self.relay.path.may_change();
        let problem = match self.relay.routing().refusal {
            Refusal::Lasting if error.field(Field::Message).starts_with(OTHER_PATH) => Problem::new(
                "0A000",
                "the statement needs another cell than that of the first tenant in its search path",
            )
            .detail(&format!("The {}.", Problem::of(error).message))
            .hint("Set search_path in a statement of its own, with the tenant first. Or name the table's schema."),
            Refusal::Lasting if !is_old && broadcasts => row_of_another_cell(&Problem::of(error))
                .hint("If this transaction has created or sharded the table, commit that first."),
            Refusal::Lasting if !is_old => row_of_another_cell(&Problem::of(error)),
            Refusal::None | Refusal::New | Refusal::Known if can_repeat => {
                self.relay.routing().refusal = Refusal::New;
                self.relay.transaction.reads_on_writer = true;
                self.skip_to_leave();
                return true;
            }
            Refusal::None | Refusal::New | Refusal::Known | Refusal::Lasting => {
                self.relay.refused_row(&Problem::of(error))
            }
        };
        self.relay.output.push(FromServer::Error, &problem.body("ERROR"));
        self.skip_to_sync();
        true
    }

    /// Returns whether an error says that the snapshot has lacked parts that have ended by now, and the transaction begins again.
    fn repeats_after_parts(&mut self, error: Response<'_>) -> bool {
        let detail = str::from_utf8(error.field(Field::Detail)).unwrap_or_default();
        let locks = detail.strip_prefix(HAS_AWAITED).unwrap_or_default().split([' ', '.']);
        let cell = self.backend.cell;
        let mut new = Vec::from_iter(locks.filter_map(|it| Some((cell, it.parse().ok().filter(|it| *it < 258)?))));
        new.retain(|it| !self.relay.routing().awaited.contains(it));
        let repeats = error.field(Field::Code) == b"40001" && !new.is_empty() && self.can_repeat_checked();
        if repeats {
            self.relay.routing().awaited.extend(new);
            self.skip_to_leave();
        }
        repeats
    }

    /// Whether a transaction can begin again whose statement or check has just failed.
    fn can_repeat_checked(&self) -> bool {
        let Relay {
            exchange,
            transaction,
            output,
            ..
        } = &*self.relay;
        // Behind a check, only `COMMIT` can have committed a part of a `Query`.
        let is_undone = exchange.spliced.as_ref().is_some_and(|it| it.is_first) && exchange.outcome == Outcome::Open;
        transaction.repeats < REPEATS_MAX
            && (self.can_start_over() || is_undone && output.unrecorded.is_none() && !self.is_bound())
    }

    fn skip_to_leave(&mut self) {
        let skipped = std::mem::take(&mut self.backend.expected);
        if !skipped.iter().any(|it| matches!(it.answer, Answer::Ready)) {
            put(&mut self.backend.outgoing, FromClient::Sync, &[]);
        }
        if skipped.iter().any(|it| matches!(it.answer, Answer::Discarded)) {
            self.backend.last_draw = Some((0, 0));
        }
        self.backend.expected.push_back(Expected {
            answer: Answer::InternalQuery(InternalQuery::Leave),
            mark: usize::MAX,
        });
        self.leave_cell();
    }
}

pub(crate) fn row_of_another_cell(refusal: &Problem) -> Problem {
    Problem::new("0A000", "the statement writes a row of another cell")
        .detail(&format!("The {}.", refusal.message))
        .hint("Write the rows of one shard key in each statement, also in its triggers.")
}

pub(crate) fn moved() -> Problem {
    Problem::new(
        "40001",
        "the shards of this transaction are moving, and it cannot be repeated",
    )
    .hint("Run it again.")
}
