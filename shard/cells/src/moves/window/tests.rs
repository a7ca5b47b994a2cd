use std::collections::VecDeque;

use super::*;

/// Sends over a link that takes so long for each piece. Returns the share of the link that was used in percent, and the longest
/// wait in its queue.
fn copy(round_trip_ms: u64, piece_ms: u64) -> (u64, u64) {
    const PIECES: u64 = 2_000;
    let (mut window, mut on_the_way) = (Window::new(Duration::from_millis(round_trip_ms)), VecDeque::new());
    let (mut now, mut free, mut longest_wait) = (0, 0, 0);
    for _ in 0..PIECES {
        while !window.has_room(on_the_way.len(), COPY_BYTES) {
            let (sent, pieces, answered) = on_the_way.pop_front().unwrap();
            now = answered;
            window.note(pieces, Duration::from_millis(answered - sent));
        }
        free = free.max(now);
        longest_wait = longest_wait.max(free - now);
        free += piece_ms;
        on_the_way.push_back((now, window.pieces, free + round_trip_ms));
    }
    (100 * PIECES * piece_ms / free, longest_wait)
}

#[test]
fn a_copy_fills_a_slow_or_a_fast_link_and_keeps_its_queue_short() {
    for (round_trip_ms, piece_ms) in [(80, 3), (80, 16), (80, 50), (80, 500), (10, 1), (300, 16)] {
        let (used, wait_ms) = copy(round_trip_ms, piece_ms);
        let is_short = wait_ms <= round_trip_ms / 2 + 2 * piece_ms;
        assert!(
            used >= 90 && is_short,
            "{round_trip_ms} {piece_ms}: {used}%, {wait_ms} ms"
        );
    }
}

#[test]
fn near_nodes_and_large_rows_get_one_piece_at_a_time() {
    let (mut near, mut far) = (Window::new(Duration::ZERO), Window::new(Duration::from_millis(80)));
    for window in [&mut near, &mut far] {
        (0..100).for_each(|_| window.note(window.pieces, Duration::from_millis(90)));
    }
    assert_eq!([near.widest, far.widest], [1, PIECES_MAX]);
    assert!(far.has_room(PIECES_MAX - 1, COPY_BYTES + 100));
    assert!(!far.has_room(1, CHUNK_BYTES / 2 + 1));
}
