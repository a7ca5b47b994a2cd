//! The graph of "must come before" among the transactions that took effect. It has no cycle.
//!
//! Real time orders only what follows an acknowledged write. It does not order two reads: a reader may show a commit
//! that the writer still hides, because the writer waits for the quorum.

use std::collections::BTreeMap;

use super::lists::{Isolation, Lists, Transaction, list};
use super::{Kind, Outcome, Token, Violation};

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Vertex {
    Transaction(Token),
    /// The moment of the nth acknowledgement. With these, real time takes three edges for each transaction.
    Moment(usize),
}

/// What must come before each vertex.
type Graph = BTreeMap<Vertex, Vec<Vertex>>;

/// Finds one cycle. Each read must be a prefix of the stored list.
pub(super) fn check(isolation: Isolation, history: &[Transaction], stored: &Lists) -> Option<Violation> {
    let took_effect = |it: &&Transaction| {
        let is_stored = |key: &_| list(stored, *key).contains(&it.call.token);
        it.call.outcome == Outcome::Committed || it.appends.iter().any(is_stored)
    };
    let history: Vec<_> = history.iter().filter(took_effect).collect();
    let mut graph = Graph::new();
    for (before, after) in dependencies(isolation, &history, stored) {
        let edges = graph.entry(Vertex::Transaction(after)).or_default();
        edges.extend((before != after).then_some(Vertex::Transaction(before)));
    }
    add_real_time(&mut graph, &history);
    let member = |vertex: Vertex| history.iter().find(|it| Vertex::Transaction(it.call.token) == vertex);
    let cycle: Vec<_> = cycle(&graph)?.into_iter().filter_map(member).collect();
    Some(Kind::Cycle.of(format!(
        "each must come after the next, and the last after the first: {cycle:?}"
    )))
}

fn dependencies(isolation: Isolation, history: &[&Transaction], stored: &Lists) -> Vec<(Token, Token)> {
    let writes = stored.values().flat_map(|tokens| tokens.windows(2));
    let mut edges: Vec<_> = writes.map(|pair| (pair[0], pair[1])).collect();
    for Transaction { call, reads, .. } in history {
        for (key, seen) in reads.iter().flatten() {
            edges.extend(seen.last().map(|writer| (*writer, call.token)));
            if isolation == Isolation::Serializable {
                edges.extend(list(stored, *key).get(seen.len()).map(|next| (call.token, *next)));
            }
        }
    }
    edges
}

fn add_real_time(graph: &mut Graph, history: &[&Transaction]) {
    let is_acknowledged = |it: &&&Transaction| it.call.outcome == Outcome::Committed && !it.appends.is_empty();
    let mut writes: Vec<_> = history.iter().filter(is_acknowledged).map(|it| it.call).collect();
    writes.sort_by_key(|call| call.ended);
    let moment_before = |count: usize| count.checked_sub(1).map(Vertex::Moment);
    for (n, call) in writes.iter().enumerate() {
        let before = moment_before(n).into_iter().chain([Vertex::Transaction(call.token)]);
        graph.insert(Vertex::Moment(n), before.collect());
    }
    for Transaction { call, .. } in history {
        let earlier = writes.partition_point(|write| write.ended < call.began);
        graph
            .entry(Vertex::Transaction(call.token))
            .or_default()
            .extend(moment_before(earlier));
    }
}

/// A depth-first search without recursion: a path may be as long as the history.
fn cycle(graph: &Graph) -> Option<Vec<Vertex>> {
    enum Visit {
        /// It stands at this place of the path.
        Open(usize),
        Done,
    }
    let edges = |vertex: Vertex| graph.get(&vertex).into_iter().flatten();
    let mut visits = BTreeMap::new();
    for root in graph.keys() {
        visits.entry(*root).or_insert(Visit::Open(0));
        let mut path = vec![(*root, edges(*root))];
        while let Some((vertex, rest)) = path.last_mut() {
            let Some(next) = rest.next() else {
                visits.insert(*vertex, Visit::Done);
                path.pop();
                continue;
            };
            match visits.get(next) {
                Some(Visit::Open(at)) => return Some(path[*at..].iter().map(|(vertex, _)| *vertex).collect()),
                Some(Visit::Done) => {}
                None => {
                    visits.insert(*next, Visit::Open(path.len()));
                    path.push((*next, edges(*next)));
                }
            }
        }
    }
    None
}
