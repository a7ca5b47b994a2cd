use std::sync::Mutex;

use super::*;

#[test]
fn locks_are_taken_in_one_order() {
    let (peers, kernel) = (Mutex::new(1), Mutex::new(2));
    for _ in 0..2 {
        let peers = Ordered::take(Level::Peers, || peers.lock().unwrap());
        let mut kernel = Ordered::take(Level::Kernel, || kernel.lock().unwrap());
        *kernel += *peers;
    }
    assert_eq!(*kernel.lock().unwrap(), 4);
}

#[test]
#[should_panic(expected = "Peers is locked while Some(Kernel) is held")]
fn the_other_order_is_refused_though_nobody_waits() {
    let (peers, kernel) = (Mutex::new(()), Mutex::new(()));
    let _kernel = Ordered::take(Level::Kernel, || kernel.lock().unwrap());
    let _peers = Ordered::take(Level::Peers, || peers.lock().unwrap());
}
