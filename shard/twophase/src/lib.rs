//! Transactions in several cells: how they commit, and how their deadlocks are found.
//!
//! *What it is.* A transaction has a [`Branch`] in each cell that it uses. Of those that have written, one
//! *decides*. Each of the others becomes a [`PreparedBranch`]. An endpoint runs [`commit`]. Each cell's writer runs a
//! [`Settler`], and gives an [`answer`] to the others.
//!
//! *The picture.* Floor 2. It is pure.
//!
//! ```text
//! deciding  vote ------------------------------------> decision, COMMIT, quorum
//! others    vote -> PREPARE -> rows stored, quorum --^                         `-> COMMIT PREPARED -> the client is told
//! ```
//!
//! *The laws.*
//! - **One commit decides.** A transaction commits if and only if its deciding branch's commit stands. A quorum has
//!   each prepared branch before.
//! - **Settle before opening.** A new writer ends all stored branches before it takes a client.
//! - **Only the present writer answers.** It proves that by a commit with a quorum, after it has read its answer.
//! - **Peers first.** What cannot be undone commits after a quorum has its changes. See [`CommitKind::Carried`].
//! - **A late commit is known.** Before a writer says that a final commit has not happened, it hears each member that may have made it.
//! - **A decision outlives its prepared branches.** It is forgotten when none of them is stored any more.
//! - **Whole at the point.** A restore point of all cells has a transaction in each of its cells, or in none. See [`mark_all`].
//! - **Whole at any moment.** So has a restore to any later moment. See [`Cut`].
//!
//! *What it is not.* It knows no SQL, and does not choose a statement's cell.
//!
//! *Where to start.* [`commit`], then [`Settler::settle`].

mod commit;
mod cut;
mod point;
mod prepared;
mod request;
mod settle;
mod waits;

pub use commit::{Branch, Outcome, Vote, commit, deciding_cell};
pub use cut::{Cut, Logs, Note, Unmet};
pub use point::{Point, mark_all};
pub use prepared::{CommitKind, Id, PreparedBranch};
pub use request::WriterRequest;
pub use settle::{Decision, Host, Question, Reply, Settler, Stored, answer, forget};
pub use waits::{Graph, Name, Process, ServerProcess, Wait};
