use super::*;

fn shelved_bytes() -> usize {
    SPARE.with_borrow(|shelves| shelves.iter().flatten().map(Vec::capacity).sum())
}

#[test]
fn the_next_session_gets_the_buffer_and_none_of_its_bytes() {
    let (mut one, mut other) = (Vec::new(), Vec::new());
    append(&mut one, &[1; 1_000]);
    let address = one.as_ptr();
    remove(&mut one, 1_000);
    append(&mut other, &[2; 600]);
    assert_eq!((other.as_ptr(), &other[..]), (address, &[2; 600][..]));
}

#[test]
fn buffers_of_all_sizes_keep_their_bytes_and_end_within_the_bounds() {
    let bytes = Vec::from_iter((0..=250).cycle().take(100_000));
    let mut buffers = Vec::new();
    for size in (0..17).flat_map(|power| [1 << power, (1 << power) + 1].repeat(1_100.min(4_000_000 >> power))) {
        let mut buffer = Vec::new();
        bytes[..size]
            .chunks(size / 3 + 1)
            .for_each(|piece| append(&mut buffer, piece));
        remove(&mut buffer, size / 2);
        assert!(buffer == bytes[size / 2..size], "{size}");
        buffers.push(buffer);
    }
    for buffer in &mut buffers {
        let count = buffer.len();
        remove(buffer, count);
        assert!(buffer.is_empty() && buffer.capacity() <= 256);
    }
    assert!((3 << 20..=4 << 20).contains(&shelved_bytes()), "{}", shelved_bytes());
}
