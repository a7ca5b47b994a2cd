use super::*;

fn nodes() -> [Candidate; 3] {
    [("a", 5, 1), ("b", 2, 2), ("c", 2, 3)].map(|(node, readers, weight)| Candidate {
        node: node.parse().unwrap(),
        readers,
        weight,
    })
}

#[test]
fn each_way_gives_its_shares() {
    for (balance, shares) in [
        (Balance::LeastConnections, [0, 40, 20]),
        (Balance::RoundRobin, [20; 3]),
        (Balance::Weighted, [10, 20, 30]),
    ] {
        let share = |candidate: Candidate| {
            (0..60)
                .filter(|turn| choose(balance, &nodes(), *turn, "") == Some(candidate.node))
                .count()
        };
        assert_eq!(nodes().map(share), shares, "{balance:?}");
        assert_eq!(choose(balance, &[], 1, ""), None);
    }
}

#[test]
fn a_node_that_leaves_moves_only_its_own_clients() {
    let of = |nodes: &[Candidate], key: usize| choose(Balance::ConsistentHash, nodes, key, &key.to_string());
    let moved: Vec<usize> = (0..300)
        .filter(|key| of(&nodes(), *key) != of(&nodes()[1..], *key))
        .collect();
    assert!((70..130).contains(&moved.len()) && moved.iter().all(|key| of(&nodes(), *key) == Some(nodes()[0].node)));
}

#[test]
fn a_breaker_opens_for_longer_each_time() {
    let (mut breaker, start) = (Breaker::default(), Instant::now());
    let open = [0, 0, 0, 0, 1, 2, 3, 6, 7].map(|second| {
        let now = start + Duration::from_secs(second);
        let was_open = breaker.is_open(now);
        breaker.failed(now);
        u8::from(was_open)
    });
    assert_eq!(open, [0, 0, 0, 1, 0, 1, 0, 1, 0]);
}
