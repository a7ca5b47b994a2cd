use super::*;

/// A node's name is a letter. `w` writes, and `x` cannot.
fn stages(order: &Order, nodes: &str) -> Vec<Stage> {
    let role = |node: char| match node {
        'w' => Role::Writes,
        'x' => Role::CannotWrite,
        _ => Role::CanWrite,
    };
    order.stages(&Vec::from_iter(
        nodes.chars().map(|node| (node.to_string(), role(node))),
    ))
}

fn order(strategy: Strategy, batch: usize, canary: Option<Duration>) -> Order {
    Order {
        strategy,
        batch: NonZeroUsize::new(batch).unwrap(),
        canary,
    }
}

fn text<'a>(stages: impl IntoIterator<Item = &'a Stage>) -> String {
    let word = |stage: &Stage| match stage {
        Stage::Batch(nodes) => nodes.concat(),
        Stage::Canary(node) => format!("{node}?"),
        Stage::Switchover { from, to } => format!("{from}>{to}"),
    };
    Vec::from_iter(stages.into_iter().map(word)).join(" ")
}

#[test]
fn the_writer_goes_last_and_alone_and_a_canary_first() {
    let canary = Some(Duration::from_secs(1));
    for (strategy, batch, canary, nodes, wanted) in [
        (Strategy::Rolling, 1, None, "awb", "a b w"),
        (Strategy::Rolling, 2, None, "wabc", "ab c w"),
        (Strategy::Rolling, 2, canary, "wabcd", "a a? bc d w"),
        (Strategy::Rolling, 2, None, "abcde", "ab cd e"),
        (Strategy::Rolling, 1, canary, "w", "w w?"),
        (Strategy::Rolling, 1, canary, "", ""),
        (Strategy::BlueGreen, 1, None, "awb", "a b w>b w"),
        (Strategy::BlueGreen, 2, canary, "wabcx", "xa bc w>c w"),
    ] {
        assert_eq!(text(&stages(&order(strategy, batch, canary), nodes)), wanted);
    }
}

#[test]
fn a_batch_leaves_a_majority_and_the_quorum() {
    for (nodes, batch, quorum, voters, wanted) in [
        ("wa", 9, Some(2), "wa", None),
        ("wab", 2, None, "wab", Some("a, b at once would leave 1 of 3 members")),
        ("wabc", 2, None, "wabc", Some("2 of 4 members, which is no majority")),
        ("wabcd", 2, Some(3), "wabcd", None),
        ("wabcd", 2, None, "", None),
        ("wabcd", 2, Some(4), "wabcd", Some("the writer's quorum is 4")),
        ("wabcdefgh", 4, Some(5), "wabcdef", Some("3 of the 7 voters")),
    ] {
        let limits = Limits {
            members: nodes.len(),
            quorum,
            voters: voters.chars().map(String::from).collect(),
        };
        let order = order(Strategy::Rolling, batch, None);
        let why = order.obstacle(&stages(&order, nodes), &limits);
        assert_eq!(why.is_some(), wanted.is_some(), "{nodes}: {why:?}");
        assert!(why.unwrap_or_default().contains(wanted.unwrap_or_default()), "{nodes}");
    }
}

#[test]
fn blue_green_needs_the_writer_and_a_successor() {
    let order = order(Strategy::BlueGreen, 1, None);
    let limits = Limits {
        members: 3,
        quorum: None,
        voters: Vec::new(),
    };
    for (nodes, is_refused) in [("ab", true), ("w", true), ("wx", true), ("wax", false)] {
        let why = order.obstacle(&stages(&order, nodes), &limits);
        assert_eq!(why.is_some(), is_refused, "{nodes}");
    }
}

#[test]
fn the_writer_moves_back_before_an_upgraded_node_is_touched() {
    let all = stages(&order(Strategy::BlueGreen, 1, None), "wab");
    assert_eq!(text(way_back(&all[..3], Some("undo"))), "w>b b a");
    assert_eq!(text(way_back(&all, Some("undo"))), "w w>b b a");
    assert_eq!(text(way_back(&all[..3], None)), "w>b");
}
