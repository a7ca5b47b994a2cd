//! What applications do, through endpoints and on the servers' own ports.

use std::rc::Rc;

use synapse_shard_twophase::Id;

use super::cell::Late;
use super::database::{ATTEMPTS_MAX, CELLS_MAX, Commit, Ddl, KEYS, Role, Set, Writes, shard_of};
use super::server::{Mode, Object, Session};
use super::transaction::Transaction;
use super::world::{Workload, World};
use super::{Law, Mutant, departures};
use crate::tasks::Owner;

/// Each has one client.
pub(super) const ENDPOINTS: usize = 4;
/// The row that an advisory lock guards, in the runs that have one.
const GUARDED: usize = 0;

/// Starts an endpoint, or kills it and starts it again.
pub(super) fn start(world: &Rc<World>, endpoint: usize) {
    let (owner, client) = (Owner::Server(endpoint), Rc::clone(world));
    world.tasks.kill(owner);
    world.tasks.spawn(owner, async move {
        client.pause(250).await;
        while !client.is_calm() {
            work(&client).await;
            client.pause(250).await;
        }
    });
}

async fn work(world: &Rc<World>) -> Option<()> {
    let (mut transaction, _under_way) = (Transaction::begin(world), world.under_way());
    let has_guard = world.runs(Workload::Locks);
    let key = || KEYS - 1 - world.choose(KEYS - usize::from(has_guard));
    match world.choose(12) {
        0 => transaction.update_reference().await?,
        number @ 1..4 if world.runs(Workload::Schema) => {
            let ddl = if number + world.choose(2) > 2 {
                Ddl::Adds
            } else {
                Ddl::Rewrites
            };
            transaction.change_schema(ddl).await?;
            for _ in 0..world.choose(3) {
                transaction.update(key()).await?;
            }
        }
        4..8 if has_guard => {
            transaction.update_under_advisory_lock(GUARDED).await?;
            if world.choose(2) == 0 {
                transaction.update(key()).await?;
            }
        }
        1..4 | 10 if world.runs(Workload::Departures) => {
            departures::update_by_id(world, &mut transaction, Some(key())).await?
        }
        5 | 9 if world.runs(Workload::Departures) => departures::update_by_id(world, &mut transaction, None).await?,
        8 if world.runs(Workload::Departures) => departures::update_in_all_cells(world, &mut transaction).await?,
        6.. if world.runs(Workload::Claims) => {
            transaction.claim(key()).await?;
            if world.choose(3) == 0 {
                transaction.update(key()).await?;
            }
        }
        _ => {
            for _ in 0..[1, 2, 2, 3][world.choose(4)] {
                match world.choose(5) {
                    0 => transaction.read(world.choose(world.cells.len())).await?,
                    _ => transaction.update(key()).await?,
                }
            }
        }
    }
    transaction.commit().await
}

/// Reads and writes on peers, which may be far behind.
pub(super) async fn use_own_ports(world: Rc<World>) {
    let _under_way = world.under_way();
    while !world.is_calm() {
        world.pause(80).await;
        let cell = world.choose(world.cells.len());
        let members = world.cells[cell].members.borrow().clone();
        let node = &members[world.choose(members.len())];
        if node.serves_as_peer() {
            let session = world.connect(node);
            match world.choose(3) {
                0 => read_twice(&world, cell, &session).await,
                _ => write_on_own_port(&world, cell, &session).await,
            };
        }
    }
}

async fn write_on_own_port(world: &World, cell: usize, session: &Session) -> Option<()> {
    let key = world.choose(KEYS);
    admits_write(world, cell, session, key).await.then_some(())?;
    world.pause(60).await;
    let (number, node) = (ATTEMPTS_MAX + world.direct.borrow().len(), Rc::clone(&session.node));
    (session.is_alive() && number < Set::BITS as usize).then_some(())?;
    let mut commit = Commit {
        id: Id(number.try_into().ok()?),
        pid: session.pid,
        writes: Writes::default(),
        role: Role::Decides([false; CELLS_MAX]),
        note: 0,
    };
    commit.writes.rows[key] = Some(Set::MAX);
    world.trace(
        cell,
        format_args!("node {} writes {key} on its own port, as {number}", node.number),
    );
    world.direct.borrow_mut().push((key, Rc::clone(&node)));
    world.cells[cell].late.borrow_mut().push(Late { commit, node });
    Some(())
}

/// The guard of a sharded table, and the fence. Now and then the transaction has an old snapshot.
pub(super) async fn admits_write(world: &World, cell: usize, session: &Session, key: usize) -> bool {
    let (cell, node, shard) = (&world.cells[cell], &session.node, shard_of(key));
    let seen = cell.database(node).placement;
    if world.choose(6) == 0 {
        world.pause(100).await;
    }
    let drained = if world.has(Mutant::OldSnapshotWrites) {
        seen.version
    } else {
        node.drained.get()
    };
    let is_locked = [Object::Reader, Object::Shard(shard)]
        .iter()
        .all(|it| session.try_lock(*it, Mode::Shared));
    is_locked && seen.admits_write(shard, drained) && !cell.is_fenced(node)
}

/// Two statements under READ COMMITTED. They filter their rows only if the cell had some at first that it does not serve.
pub(super) async fn read_twice(world: &World, cell: usize, session: &Session) -> Option<()> {
    session.try_lock(Object::Reader, Mode::Shared).then_some(())?;
    let first = world.cells[cell].database(&session.node);
    world.pause(40).await;
    let second = session.is_alive().then(|| world.cells[cell].database(&session.node))?;
    let (serves, filters) = (
        first.placement.serves,
        first.placement.holds() != first.placement.serves,
    );
    for key in (0..KEYS).filter(|key| !filters || serves.contains(shard_of(*key))) {
        world.require(
            Law::ReadersRowsStay,
            first.rows[key].is_some() == second.rows[key].is_some(),
        );
    }
    Some(())
}
