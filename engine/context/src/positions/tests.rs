use super::*;

#[test]
fn no_position_passes_the_one_after_it() {
    let stream = Positions {
        pruned: Lsn(10),
        durable: Lsn(20),
        shippable: Lsn(30),
        written: Lsn(30),
        confirmed: Lsn(40),
        captured: Lsn(50),
    };
    assert!(stream.are_in_order() && Positions::default().are_in_order());
    let wrong = [
        Positions {
            pruned: Lsn(21),
            ..stream
        },
        Positions {
            durable: Lsn(31),
            ..stream
        },
        Positions {
            shippable: Lsn(31),
            ..stream
        },
        Positions {
            confirmed: Lsn(51),
            ..stream
        },
    ];
    assert!(!wrong.iter().any(Positions::are_in_order));
}
