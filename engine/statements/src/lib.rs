//! The PostgreSQL sessions that write.
//!
//! *What it is.* A [`Session`] applies the transactions of one origin: planned steps become set-based statements, whole
//! batches go out in a round trip or two, and each transaction records the origin's progress with its rows.
//!
//! *The picture.*
//!
//! ```text
//! Session -- begin(marker, horizon) --> Transaction -- execute(batch) --> dropouts
//!                                           |  excluders(images), lock(rows), [BarrierSession::commit], write(exact)
//!                                           +--> commit | rollback
//! ```
//!
//! *The laws.* The marker is the first item of every transaction. A guarded statement never overwrites a write that its
//! verdict did not know; PostgreSQL checks this on the row version that is replaced. A row that is deleted or updated
//! without a guard was locked before. Sessions set every setting that changes a value's text explicitly. Errors show a
//! row's values only if the caller asks for them.
//!
//! *What it is not.* It decides nothing about conflicts (`engine/replication`), merges nothing (`engine/plan`), reads no
//! WAL (`wal/client`) and installs nothing (`engine/setup`). It does not retry: [`Error::remedy`] says what would help.
//!
//! *Where to start.* [`Session::begin`], then [`Transaction::execute`].

mod array;
mod barrier;
mod blockers;
mod classify;
mod conflicts;
mod constraints;
mod copy;
mod definitions;
mod displaced;
mod domains;
mod error;
mod exact;
mod excluders;
mod exclusion;
mod execute;
mod foreign_key;
mod keyless;
mod late;
mod name;
mod origin;
mod orphans;
mod owner;
mod pipeline;
mod present_values;
mod render;
mod replay;
mod rows;
mod sentinels;
mod session;
mod settings;
mod shape;
mod skipped;
mod statements;
mod subset;
mod texts;
mod transaction;
mod truncate;

pub use barrier::BarrierSession;
pub use blockers::Blocker;
pub use classify::{Refusal, Remedy};
pub use conflicts::{IMAGE_BYTES_MAX, Logged, LoggedConflict};
pub use constraints::{Constraint, Constraints};
pub use copy::{CopySource, CopyTarget, DisplacedTable, Filled};
pub use displaced::{Displaced, DisplacedState, NamedRow, Which, displaced_texts, read_apart};
pub use error::{Error, Result};
pub use exact::Written;
pub use excluders::{Exclusion, Exclusions, StandingRow};
pub use execute::Executed;
pub use foreign_key::{ForeignKey, Marks, OnDelete, Pair, Related, foreign_key_marks, foreign_keys, part_of_image};
pub use late::{await_visible, in_progress};
pub use origin::{ORIGIN_PREFIX, ensure as ensure_origin, origin_name, our_roidents};
pub use orphans::{OrphanRow, Orphaned, REFERRING_MAX, Reference};
pub use owner::{Until, act_as_owner, see_names};
pub use render::writable;
pub use replay::Replayed;
pub use session::{Options, Session, SynchronousCommit, Tls, Ways, connect};
pub use settings::session_settings;
pub use subset::Subset;
pub use synapse_engine_plan::Whole;
pub use synapse_wal_types::ErrorClass;
pub use texts::{Texts, row_texts, rows_texts, send_again, texts_of};
pub use transaction::{Begin, Transaction};
