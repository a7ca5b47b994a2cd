//! What a cell does by itself: it replicates, and replaces a lost writer. The worlds `failover` and `joined` prove these outcomes.

use std::rc::Rc;

use super::cell::{Cell, Gate, Term};
use super::server::{Health, Node};
use super::world::World;
use super::{Event, Law, Mutant, writer};

/// Lets a cell's commits reach its quorum and its peers, and late commits its writer.
pub(super) async fn replicate(world: Rc<World>, number: usize) {
    let (cell, stalls) = (&world.cells[number], [30, 300, 300][world.choose(3)]);
    let advance = |from: usize, to: usize| to - world.choose(to - from + 1);
    loop {
        world.changed.until(|| is_behind(cell).then_some(())).await;
        world.pause(if world.strikes(stalls) { 1_000 } else { 8 }).await;
        let term = cell.term();
        if has_quorum(cell, &term) {
            term.certain.update(|it| advance(it, term.end()));
        }
        for node in cell.members.borrow().iter().filter(|it| applies(it)) {
            node.applied.update(|it| advance(it, term.certain.get()));
        }
        if let Some(at) = cell.next_late().filter(|_| world.choose(4) == 0) {
            let commit = cell.apply_late(at);
            world.trace(number, format_args!("{:?} arrives late", commit.id));
            world.count(Event::Late, commit.writes.ddl.is_some());
        }
        world.check_placements();
    }
}

fn has_quorum(cell: &Cell, term: &Term) -> bool {
    !term.is_lost.get() && cell.has_majority()
}

fn applies(node: &Node) -> bool {
    node.is_up() && node.serves_as_peer()
}

fn is_behind(cell: &Cell) -> bool {
    let term = cell.term();
    let lags = |node: &Rc<Node>| node.applied.get() < term.certain.get() && applies(node);
    term.certain.get() < term.end() && has_quorum(cell, &term)
        || cell.members.borrow().iter().any(lags)
        || cell.next_late().is_some()
}

/// The next writer inherits all that is certain, and perhaps more. It inherits all from a writer that is back, and has closed.
pub(super) async fn elect(world: Rc<World>, number: usize) {
    let cell = &world.cells[number];
    loop {
        let last = cell.term();
        cell.loss.until(|| last.is_lost.get().then_some(())).await;
        world.pause(20).await;
        let has_closed = |node: &Node| node.number == last.node.number && last.gate.get() == Gate::Closed;
        let candidates = || {
            let members = cell.members.borrow();
            let fit = members.iter().filter(|it| applies(it) || has_closed(it));
            Some(Vec::from_iter(fit.cloned())).filter(|it| !it.is_empty() && cell.has_majority())
        };
        let candidates = world.changed.until(candidates).await;
        let successor = &candidates[world.choose(candidates.len())];
        let end = match has_closed(&last.node) {
            true => last.end(),
            false => last.end() - world.choose(last.end() - last.certain.get() + 1),
        };
        let dropped = last.end() - end;
        world.trace(
            number,
            format_args!("node {} writes, without {dropped} commits", successor.number),
        );
        end_carried(&world, successor, end);
        cell.fail_over(successor, end);
        world.count(Event::Failover, true);
        writer::begin(&world, number);
        world.changed.wake();
    }
}

/// A node is heard again. A former writer closes its term, rolls back its prepared branches, and undoes its void
/// commits.
pub(super) async fn come_back(world: &World, cell: usize, node: &Node) {
    world.trace(cell, format_args!("node {} is back", node.number));
    node.health.set(Health::Up);
    let Some(number) = node.own_term.get() else {
        return world.changed.wake();
    };
    let term = Rc::clone(&world.cells[cell].terms.borrow()[number]);
    world.pause([10, 100][world.choose(2)]).await;
    world.trace(cell, format_args!("node {} closes its term", node.number));
    term.gate.set(Gate::Closed);
    node.roll_back_all(|id| node.carrier(id).is_some() && !world.has(Mutant::RolledBackInDoubt));
    world.changed.wake();
    let end = world.changed.until(|| term.ended.get()).await;
    world.pause(20).await;
    if node.own_term.get() == Some(number) {
        end_carried(world, node, end);
        node.own_term.set(None);
        node.applied.set(end);
    }
    world.changed.wake();
}

/// A prepared transaction commits if its carrier stands. One that has ended otherwise leaves its node with another schema.
fn end_carried(world: &World, node: &Node, end: usize) {
    for carrier in node.carriers.take() {
        let stands = carrier.place <= end;
        node.take_prepared(carrier.id, stands);
        world.require(Law::OneSchema, carrier.has_committed.is_none_or(|it| it == stands));
        world.count(Event::VoidCarrier, !stands);
    }
}
