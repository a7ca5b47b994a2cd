//! One shelf for each power of two.

use std::cell::RefCell;

/// What an emptied buffer may keep.
const KEPT_BYTES: usize = 256;
/// The last one is for buffers of 32 kB.
const SHELVES: usize = 8;
const SHELF_BYTES_MAX: usize = 512 << 10;

thread_local! {
    static SPARE: RefCell<[Vec<Vec<u8>>; SHELVES]> = const { RefCell::new([const { Vec::new() }; SHELVES]) };
}

/// Makes room for so many more bytes.
#[inline]
pub fn reserve(buffer: &mut Vec<u8>, more: usize) {
    if buffer.capacity() - buffer.len() < more {
        grow(buffer, more);
    }
}

/// Adds bytes at the end.
#[inline]
pub fn append(buffer: &mut Vec<u8>, bytes: &[u8]) {
    reserve(buffer, bytes.len());
    buffer.extend_from_slice(bytes);
}

/// Takes so many bytes from the start.
///
/// # Panics
/// If it has fewer.
#[inline]
pub fn remove(buffer: &mut Vec<u8>, count: usize) {
    if count != buffer.len() {
        buffer.drain(..count);
    } else if buffer.capacity() > KEPT_BYTES {
        shelve(std::mem::take(buffer));
    } else {
        buffer.clear();
    }
}

fn shelf_of(size: usize) -> Option<usize> {
    (0..SHELVES).find(|shelf| KEPT_BYTES << shelf == size)
}

fn grow(buffer: &mut Vec<u8>, more: usize) {
    let size = (buffer.len() + more).max(KEPT_BYTES).next_power_of_two();
    let Some(shelf) = shelf_of(size) else {
        return buffer.reserve(more);
    };
    let spare = SPARE.with_borrow_mut(|shelves| shelves[shelf].pop());
    let mut larger = spare.unwrap_or_else(|| Vec::with_capacity(size));
    larger.extend_from_slice(buffer);
    shelve(std::mem::replace(buffer, larger));
}

fn shelve(mut buffer: Vec<u8>) {
    let Some(shelf) = shelf_of(buffer.capacity()) else {
        return;
    };
    buffer.clear();
    // The shelves of a thread that ends may be gone already.
    let shelved = SPARE.try_with(|shelves| {
        let shelf = &mut shelves.borrow_mut()[shelf];
        if shelf.len() * buffer.capacity() < SHELF_BYTES_MAX {
            shelf.push(buffer);
        }
    });
    shelved.unwrap_or_default();
}

#[cfg(test)]
mod tests;
