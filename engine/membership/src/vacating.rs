//! Makes room for a cell that has lost all its nodes, and comes back from its archive (decision 48).
//!
//! A setting of the metadata log names the token for that. The node that uses this token becomes the cell's only member.

use std::sync::Arc;
use std::time::{Duration, SystemTime};

use futures_util::future::BoxFuture;
use synapse_engine_cluster::{Command, State, TokenDigest};
use synapse_engine_identity::{CellName, NodeId, Origin};
use synapse_engine_replication::MemberChange;

use crate::admitting::offer;
use crate::membership::Membership;
use crate::removing::{NOT_AGREED, NotChanged};
use crate::token::{JoinToken, digest};

const SETTING: &str = "restore/";

/// Tells the node that restores a cell what it has to fit into.
pub trait Vacancies: Send + Sync {
    /// As JSON.
    fn describe(self: Arc<Self>, cell: CellName) -> BoxFuture<'static, Result<String, NotChanged>>;
}

/// Whether this cell waits for the node that restores it.
#[must_use]
pub fn is_vacant(state: &State, cell: CellName) -> bool {
    state.setting(&setting(cell)).is_some()
}

/// Makes the token of a vacant cell worthless, because that cell is given up.
///
/// # Errors
/// When no majority answers.
pub async fn give_up_vacancy(membership: &Membership, cell: CellName) -> Result<(), NotChanged> {
    let (name, state) = (setting(cell), membership.state().unwrap_or_default());
    let Some(digest) = state.setting(&name).map(|it| TokenDigest(it.to_owned())) else {
        return Ok(());
    };
    let commands = vec![Command::Set { name, value: None }, Command::DropToken { digest }];
    membership.decide_all(commands).await
}

/// The cell that this token restores.
pub(crate) fn cell_of(state: &State, token: &TokenDigest) -> Option<CellName> {
    let (cell, _) = state.settings_below(SETTING).find(|(_, digest)| *digest == token.0)?;
    cell.parse().ok()
}

/// The steps by which a node that has used such a token takes the cell. `None` for any other node.
pub(crate) fn entry(state: &State, node: Origin, cell: CellName) -> Option<[Command; 3]> {
    let (token, _) = state.tokens().find(|(_, token)| token.used_by == Some(node))?;
    let unset = |name| Command::Set { name, value: None };
    let steps = [
        Command::BeginAgain { node, cell },
        unset(setting(cell)),
        unset(crate::past::name(cell)),
    ];
    (cell_of(state, token) == Some(cell)).then_some(steps)
}

fn setting(cell: CellName) -> String {
    format!("{SETTING}{cell}")
}

/// Removes the lost nodes of a cell, also if the others are no majority. Returns the token for `node`, and when it expires.
/// An earlier token for that cell becomes worthless. Without `confirm` it only looks for obstacles.
///
/// # Errors
/// [`NotChanged`], also if one of the cell's nodes answers.
pub fn vacate(
    membership: Arc<Membership>,
    (cell, node): (CellName, NodeId),
    valid: Duration,
    confirm: bool,
) -> BoxFuture<'static, Result<Option<(JoinToken, SystemTime)>, NotChanged>> {
    Box::pin(async move {
        let state = membership.state();
        let state = state.ok_or_else(|| NotChanged::Refused(NOT_AGREED.to_owned()))?;
        if let Some(why) = obstacle(&membership, &state, cell, node) {
            return Err(NotChanged::Refused(why));
        }
        let (mut token, expires, mut commands) = offer(&membership, &state, Some(node), valid)?;
        if !confirm {
            return Ok(None);
        }
        let lost = Vec::from_iter(state.members(cell).origins());
        let addresses = Vec::from_iter(lost.iter().filter_map(|it| Some(&state.profile(it.node)?.address)));
        token.addresses.retain(|it| !addresses.contains(&it));
        token.cell = Some(cell);
        let earlier = state.setting(&setting(cell)).map(|it| TokenDigest(it.to_owned()));
        commands.extend(earlier.map(|digest| Command::DropToken { digest }));
        commands.push(Command::Set {
            name: setting(cell),
            value: Some(digest(token.secret()).0),
        });
        let why = format!("cell {cell} was restored from its archive");
        commands.extend(synapse_engine_cluster::feeds::Holds::of(&state).lose_all(why));
        // `main` is never without a member. Its last one goes when the restored node comes.
        let removed = lost.iter().skip(usize::from(cell.is_main()));
        commands.extend(removed.map(|it| Command::Member(MemberChange::Remove(*it))));
        let lost = lost.iter().map(|it| it.node).collect();
        membership.propose_removal(&state, commands, &lost).await?;
        Ok(Some((token, expires)))
    })
}

fn obstacle(membership: &Membership, state: &State, cell: CellName, node: NodeId) -> Option<String> {
    let (me, linked) = (membership.shared.me, membership.post.linked());
    let runs = |it: &Origin| *it == me || linked.contains(it) || membership.is_alive(it.node);
    let is_old = |it: &Origin| {
        state
            .profile(it.node)
            .is_some_and(|it| it.commands < Command::BEGIN_AGAIN)
    };
    let other = state
        .cells()
        .find(|(other, _)| *other != cell && is_vacant(state, *other));
    if state.cells().all(|(name, _)| name != cell) {
        Some(format!(
            "there is no cell {cell}; hint: `synapsectl cell list` names the cells"
        ))
    } else if let Some(Origin { node, .. }) = state.members(cell).origins().find(runs) {
        Some(format!(
            "{node} of cell {cell} runs, or has just stopped; hint: replace lost nodes with `synapsectl node add`. If the cell's rows are of no use, stop all its daemons first"
        ))
    } else if let Some((other, _)) = other {
        Some(format!("cell {other} is lost too; hint: restore all cells"))
    } else if let Some(own) = state.cell_of(node).filter(|own| *own != cell) {
        Some(format!(
            "{node} is a member of cell {own}; hint: choose another name with --node"
        ))
    } else {
        let old = state
            .origins()
            .filter(|it| state.cell_of(it.node) != Some(cell))
            .find(is_old)?;
        Some(format!("{} runs an earlier version; hint: upgrade it first", old.node))
    }
}
