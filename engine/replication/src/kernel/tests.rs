use std::sync::Arc;

use synapse_engine_identity::{ColumnId, ColumnSet, Incarnation, KeyHash, TxnId, WriteOp};

use super::*;
use crate::{Heartbeat, MemberChange, MemoryOverflow, Met, Outcome, RowState};

const LIMITS: Limits = Limits {
    clock_skew_max_micros: 5_000_000,
    registers_max: 8,
};

fn origin(node: &str, incarnation: u32) -> Origin {
    let (node, incarnation) = (node.parse().unwrap(), Incarnation(incarnation));
    Origin { node, incarnation }
}

/// The first `members` of `n3`, `n1` and `n2`.
fn those(members: usize) -> Arc<Members> {
    let names = ["n3", "n1", "n2"].into_iter().take(members);
    Arc::new(names.map(|name| origin(name, 1)).collect())
}

fn kernel(members: usize, applied: VersionVector) -> Kernel<MemoryOverflow> {
    let progress = Progress {
        captured: Lsn(100),
        applied: applied.clone(),
        ..Progress::default()
    };
    Kernel::new(
        origin("n3", 1),
        those(members),
        LIMITS,
        progress,
        applied,
        MemoryOverflow::default(),
    )
}

fn stamp(of: Origin, lsn: u64, context: &[(Origin, u64)]) -> Stamp {
    let context = context.iter().map(|(origin, lsn)| (*origin, Lsn(*lsn))).collect();
    Stamp {
        txn: TxnId {
            origin: of,
            lsn: Lsn(lsn),
        },
        context: Arc::new(context),
        hlc: Hlc(lsn),
        epoch: Epoch::default(),
    }
}

fn update(row: u8) -> Write {
    let (table, key) = (TableId(1), KeyHash([row; 16]));
    let missing = ColumnSet::new();
    Write {
        row: RowId { table, key },
        width: 1,
        op: WriteOp::Update { missing },
    }
}

fn marker(origin: Origin, last: u64) -> Marker {
    Marker {
        kind: MarkerKind::Batch,
        origin,
        first: Lsn(last),
        last: Lsn(last),
        hlc: Hlc(last),
        decided_at: Lsn(1),
        epoch: Epoch::default(),
        xmin: Xid(3),
    }
}

fn beat(origin: Origin, applied: &[(Origin, u64)]) -> Heartbeat {
    Heartbeat {
        origin,
        captured: Lsn(900),
        last_txn: Lsn::ZERO,
        applied: applied.iter().map(|(origin, lsn)| (*origin, Lsn(*lsn))).collect(),
        settled: applied.iter().map(|(origin, lsn)| (*origin, Lsn(*lsn))).collect(),
        durable: applied.iter().map(|(origin, lsn)| (*origin, Lsn(*lsn))).collect(),
        hlc: Hlc(1),
        clock: Hlc(1),
    }
}

#[test]
fn what_was_applied_is_known_for_every_position_since_the_start() {
    let n1 = origin("n1", 1);
    let mut kernel = kernel(2, VersionVector::from_iter([(n1, Lsn(5))]));
    kernel.marker(Lsn(200), &marker(n1, 10), &[]);
    kernel.marker(Lsn(300), &marker(n1, 20), &[]);
    let applied = |at| kernel.applied_at(Lsn(at)).map(|context| context.get(n1).0);
    assert_eq!(
        [99, 100, 199, 200, 299, 300, 301].map(applied),
        [
            None,
            Some(5),
            Some(5),
            Some(10),
            Some(10),
            Some(20),
            // Capture has not read that far.
            None
        ]
    );
}

#[test]
fn what_a_re_check_may_still_change_is_not_stable_elsewhere() {
    let n1 = origin("n1", 1);
    let mut kernel = kernel(2, VersionVector::new());
    let settled = |kernel: &Kernel<MemoryOverflow>| kernel.heartbeat(Hlc(1), &VersionVector::new()).settled.get(n1);
    kernel.begin(MarkerKind::Batch, n1, Lsn(10));
    kernel.marker(Lsn(200), &marker(n1, 10), &[]);
    assert_eq!(settled(&kernel), Lsn(10));
    // This batch was begun before the start, so nobody knows which local writes it met: it is re-checked.
    kernel.marker(Lsn(300), &marker(n1, 20), &[]);
    assert_eq!(kernel.heartbeat(Hlc(1), &VersionVector::new()).applied.get(n1), Lsn(20));
    assert_eq!(settled(&kernel), Lsn(19));
}

#[test]
fn a_copied_write_is_resolved_only_with_one_that_the_copy_does_not_hold() {
    let (n1, n2) = (origin("n1", 1), origin("n2", 1));
    let mut kernel = kernel(3, VersionVector::new());
    let copy = VersionVector::from_iter([(n1, Lsn(50)), (n2, Lsn(50))]);
    kernel.begin(MarkerKind::Batch, n1, Lsn(30));
    // The copy holds both of these writes, which did not see each other: the donor has resolved them.
    assert!(!kernel.decide_copied(&stamp(n1, 10, &[]), &update(1), &copy));
    assert!(!kernel.decide_copied(&stamp(n2, 20, &[]), &update(1), &copy));
    // A write that the copy does not hold is applied, and meets every later one of the copy.
    let later = kernel.decide(&stamp(n2, 60, &[(n1, 10)]), &update(1));
    assert!(!matches!(later, Verdict::Lost(_)), "{later:?}");
    assert!(kernel.decide_copied(&stamp(n1, 30, &[(n2, 20)]), &update(1), &copy));
    assert!(kernel.decide_copied(&stamp(n1, 40, &[(n2, 20)]), &update(1), &copy));
    assert!(!kernel.decide_copied(&stamp(n1, 41, &[(n2, 20)]), &update(2), &copy));
}

#[test]
fn a_new_life_has_applied_nothing_of_what_the_one_before_had() {
    let (n1, old, new) = (origin("n1", 1), origin("n2", 1), origin("n2", 2));
    let mut kernel = kernel(3, VersionVector::new());
    let now = Monotonic::default();
    kernel.heard(&beat(n1, &[]), now);
    kernel.heard(&beat(old, &[(n1, 70)]), now);
    assert_eq!(kernel.stability().applied_by(old.node, n1), Lsn(70));
    kernel.observe_incarnation(new);
    assert_eq!(kernel.stability().applied_by(old.node, n1), Lsn::ZERO);
    // Reports of the old incarnation come too late.
    kernel.heard(&beat(old, &[(n1, 80)]), now);
    kernel.committed(&stamp(old, 5, &[(n1, 80)]));
    assert_eq!(kernel.stability().applied_by(old.node, n1), Lsn::ZERO);
    assert_eq!(kernel.stability().stable(n1), Lsn::ZERO);
    kernel.heard(&beat(new, &[(n1, 40)]), now);
    assert_eq!(kernel.stability().applied_by(old.node, n1), Lsn(40));
}

#[test]
fn what_was_dropped_is_dropped_again_also_where_registers_do_not_fit() {
    let (n1, n2) = (origin("n1", 1), origin("n2", 1));
    let progress = Progress {
        dropped: [(n1, Lsn(50))].into_iter().collect(),
        ..Progress::default()
    };
    let missing = ColumnSet::new();
    let insert = |row| Write {
        op: WriteOp::Insert {
            missing: missing.clone(),
        },
        ..update(row)
    };
    let targets = |registers_max: usize| {
        let limits = Limits {
            registers_max,
            ..LIMITS
        };
        let overflow = MemoryOverflow::default();
        let mut kernel = Kernel::new(
            origin("n3", 1),
            those(3),
            limits,
            progress.clone(),
            VersionVector::new(),
            overflow,
        );
        // Row 1 was dropped; row 2 had an unstable write that the stable one outranks; row 3 is not stable.
        kernel.remember_write(&stamp(n2, 5, &[]), &insert(2));
        kernel.remember_write(&stamp(n1, 10, &[]), &insert(1));
        kernel.remember_write(&stamp(n1, 20, &[]), &insert(2));
        kernel.remember_write(&stamp(n1, 60, &[]), &insert(3));
        for row in 4..20 {
            kernel.remember_write(&stamp(n2, 100 + u64::from(row), &[]), &insert(row));
        }
        kernel.drop_again();
        let mut target = |row| kernel.registers_mut().target(update(row).row);
        [1, 2, 3, 4].map(|row| match target(row) {
            crate::Target::Live(winners) => winners.iter().map(|(author, _)| author.lsn.0).collect(),
            crate::Target::Dead => vec![0],
            crate::Target::Untouched => vec![],
        })
    };
    let all = targets(100);
    assert_eq!(all, [vec![], vec![20], vec![60], vec![104]]);
    assert_eq!(targets(2), all);
}

#[test]
fn nothing_is_pruned_before_every_member_was_heard() {
    let (n1, n2, me) = (origin("n1", 1), origin("n2", 1), origin("n3", 1));
    let progress = Progress {
        forgotten: [(n1, Lsn(50)), (me, Lsn(60))].into_iter().collect(),
        ..Progress::default()
    };
    let overflow = MemoryOverflow::default();
    let mut kernel = Kernel::new(me, those(3), LIMITS, progress, VersionVector::new(), overflow);
    assert_eq!((kernel.prunable(n1), kernel.prunable(me)), (Lsn::ZERO, Lsn::ZERO));
    let now = Monotonic::default();
    kernel.heard(&beat(n1, &[(me, 60)]), now);
    assert_eq!((kernel.prunable(n1), kernel.prunable(me)), (Lsn::ZERO, Lsn::ZERO));
    kernel.heard(&beat(n2, &[(n1, 40), (me, 70)]), now);
    assert_eq!((kernel.prunable(n1), kernel.prunable(me)), (Lsn(40), Lsn(60)));
}

#[test]
fn a_transaction_of_too_many_rows_to_take_back_is_decided_again_as_before() {
    let (mut kernel, peer) = (kernel(2, VersionVector::new()), origin("n1", 1));
    let row = |number: u32| {
        let mut key = [0; 16];
        key[..4].copy_from_slice(&number.to_le_bytes());
        let (table, key) = (TableId(1), KeyHash(key));
        RowId { table, key }
    };
    let missing = ColumnSet::new();
    let write = |number| Write {
        row: row(number),
        width: 1,
        op: WriteOp::Insert {
            missing: missing.clone(),
        },
    };
    // A local write of one of the rows, later and concurrent.
    let contested = 70_000;
    kernel.note_local(&stamp(origin("n3", 1), 200, &[]), &write(contested));
    let large = stamp(peer, 150, &[]);
    let mut decided = || {
        kernel.begin(MarkerKind::Batch, peer, Lsn(150));
        let verdicts: Vec<Verdict> = (0..=contested)
            .map(|number| kernel.decide(&large, &write(number)))
            .collect();
        kernel.given_up();
        (verdicts, kernel.registers_mut().target(row(contested)))
    };
    let first = decided();
    assert!(first.0.iter().rev().skip(1).all(|verdict| *verdict == Verdict::Plain));
    let met = Met {
        row_state: RowState::Live,
        by: TxnId {
            origin: origin("n3", 1),
            lsn: Lsn(200),
        },
        hlc: Hlc(200),
        outcome: Outcome::Local,
        rules: Arc::default(),
    };
    assert_eq!(first.0.last(), Some(&Verdict::Lost(met)));
    assert_eq!(decided(), first);
    // A smaller transaction after it can be rolled back again.
    let small = stamp(peer, 300, &[]);
    kernel.begin(MarkerKind::Batch, peer, Lsn(300));
    kernel.decide(&small, &update(9));
    kernel.given_up();
    assert_eq!(kernel.registers_mut().target(update(9).row), crate::Target::Untouched);
}

#[test]
fn later_transactions_of_a_batch_are_no_conflict_of_the_earlier_ones() {
    let (peer, mut kernel) = (origin("n1", 1), kernel(2, VersionVector::default()));
    let (first, second, write) = (stamp(peer, 150, &[]), stamp(peer, 160, &[]), update(1));
    kernel.begin(MarkerKind::Batch, peer, Lsn(160));
    kernel.decide(&first, &write);
    kernel.decide(&second, &write);
    assert_eq!(kernel.registers_mut().met_other_origins(&first, write.row), None);
    let local = stamp(origin("n3", 1), 200, &[]);
    kernel.note_local(&local, &write);
    let met = kernel.registers_mut().met_other_origins(&second, write.row);
    assert_eq!(met.map(|met| met.by), Some(local.txn));
}

#[test]
fn what_saw_a_local_write_overrules_it_also_when_that_is_read_again_after_a_start() {
    let (me, n1, n2) = (origin("n3", 1), origin("n1", 1), origin("n2", 1));
    let row = update(1).row;
    let delete = Write {
        row,
        width: 1,
        op: WriteOp::Delete,
    };
    let first_wins = Rules {
        policy: "first-write-wins".parse().unwrap(),
        counters: ColumnSet::new(),
    };
    for truncated in [false, true] {
        // The journal was last durable at 100. Peers had received what came after it, and deleted it. This node applied
        // that.
        let mut kernel = kernel(3, VersionVector::new());
        kernel.learn(Epoch::default(), row.table, first_wins.clone());
        for after in [stamp(n1, 400, &[(me, 300)]), stamp(n2, 500, &[(me, 200)])] {
            match truncated {
                true => kernel.remember_truncate(&after, row.table),
                false => kernel.remember_write(&after, &delete),
            }
        }
        kernel.drop_again();
        for lsn in [200, 300] {
            let local = stamp(me, lsn, &[]);
            kernel.note_local(&local, &update(1));
            kernel.local_done(&local, Xid(3));
        }
        assert_eq!(kernel.registers_mut().target(row), crate::Target::Dead);
    }
}

#[test]
fn a_write_says_nothing_of_a_column_that_came_after_it() {
    let (me, peer) = (origin("n3", 1), origin("n1", 1));
    let mut kernel = kernel(2, VersionVector::new());
    let wide = Write { width: 2, ..update(1) };
    let who_won = |kernel: &mut Kernel<MemoryOverflow>| {
        let winners = kernel.registers_mut().winners(wide.row);
        [0, 1].map(|column| {
            let won = winners.iter().find(|(_, won)| won.contains(ColumnId(column)));
            won.map(|(txn, _)| txn.origin)
        })
    };
    kernel.note_local(&stamp(me, 150, &[]), &update(1));
    assert_eq!(who_won(&mut kernel)[0], Some(me));
    // The local write is later, but was made before the table had its second column: that column is the peer's.
    kernel.begin(MarkerKind::Batch, peer, Lsn(120));
    kernel.decide(&stamp(peer, 120, &[]), &wide);
    assert_eq!(who_won(&mut kernel), [Some(me), Some(peer)]);
    // A later write that still knows only one column says nothing about the other one either.
    kernel.note_local(&stamp(me, 160, &[]), &update(1));
    assert_eq!(who_won(&mut kernel), [Some(me), Some(peer)]);
}

#[test]
fn a_removed_member_counts_until_its_last_transaction_is_here() {
    let (me, n1, gone) = (origin("n3", 1), origin("n1", 1), origin("n2", 1));
    let mut kernel = kernel(3, VersionVector::new());
    let now = Monotonic::default();
    kernel.heard(&beat(n1, &[(me, 90)]), now);
    kernel.heard(&beat(gone, &[(me, 40)]), now);
    let stable = |kernel: &Kernel<MemoryOverflow>| kernel.stability().stable(me);
    assert_eq!(stable(&kernel), Lsn(40));
    let mut members = Members::clone(kernel.stability().members());
    members.apply(&MemberChange::Remove(gone));
    kernel.follow(Arc::new(members.clone()));
    for by in [me.node, n1.node] {
        members.apply(&MemberChange::Hold {
            removed: gone,
            asked: 0,
            by,
            up_to: Lsn(50),
        });
    }
    kernel.follow(Arc::new(members));
    assert_eq!(
        stable(&kernel),
        Lsn(40),
        "it may have written what did not see the rest"
    );
    kernel.committed(&stamp(gone, 50, &[]));
    assert_eq!(stable(&kernel), Lsn(90));
    // A node that had seen more of it than anybody holds was removed too: its transaction is lost.
    let torn = stamp(origin("n4", 1), 10, &[(gone, 60)]);
    assert_eq!(kernel.delivery(&torn, now), Delivery::Lost);
    assert!(kernel.lost(torn.txn.origin) && !kernel.lost(torn.txn.origin));
}

#[test]
fn a_node_that_writes_and_that_no_list_names_counts_too() {
    let (me, n1, stranger) = (origin("n3", 1), origin("n1", 1), origin("n4", 1));
    let mut kernel = kernel(2, VersionVector::new());
    let now = Monotonic::default();
    kernel.heard(&beat(n1, &[(me, 90)]), now);
    assert_eq!(kernel.stability().stable(me), Lsn(90));
    kernel.committed(&stamp(stranger, 5, &[]));
    assert_eq!(kernel.stability().stable(me), Lsn::ZERO);
    kernel.heard(&beat(stranger, &[(me, 30)]), now);
    assert_eq!(kernel.stability().stable(me), Lsn(30));
}

#[test]
fn writes_of_a_past_member_keep_no_row_in_the_registers() {
    let (me, n1, n2) = (origin("n3", 1), origin("n1", 1), origin("n2", 1));
    let mut kernel = kernel(3, VersionVector::new());
    for of in [n1, n2] {
        // They did not see each other.
        kernel.begin(MarkerKind::Batch, of, Lsn(10));
        kernel.decide(&stamp(of, 10, &[]), &update(1));
        kernel.committed(&stamp(of, 10, &[]));
        kernel.marker(Lsn(200), &marker(of, 10), &[]);
    }
    let mut members = Members::clone(&those(3));
    members.apply(&MemberChange::Remove(n1));
    let asked = members.duties(me.node).find_map(|duty| match duty {
        crate::Duty::Hold { asked, .. } => Some(asked),
        crate::Duty::Count(_) | crate::Duty::Complete { .. } => None,
    });
    let asked = asked.unwrap();
    for by in [me.node, n2.node] {
        members.apply(&MemberChange::Hold {
            removed: n1,
            asked,
            by,
            up_to: Lsn(10),
        });
    }
    for by in [me.node, n2.node] {
        members.apply(&MemberChange::Complete { asked, by });
    }
    assert!(members.is_past(n1));
    kernel.follow(Arc::new(members));
    kernel.heard(&beat(n2, &[(n1, 10), (n2, 10)]), Monotonic::default());
    let progress = kernel.stamper().state().clone();
    kernel.progress_durable(&progress);
    assert_eq!(kernel.registers().rows_in_memory(), 1);
    // The log of the past member is gone.
    kernel.prune(&[me, n2]);
    assert_eq!(kernel.registers().rows_in_memory(), 0);
    // No other transaction has to come before the member is forgotten.
    kernel.prune(&[me, n2]);
    let progress = kernel.stamper().state().clone();
    kernel.progress_durable(&progress);
    assert!(kernel.is_spent(n1));
}

/// What the progress forgets of `origin` after some rounds.
fn forgotten(kernel: &mut Kernel<MemoryOverflow>, origin: Origin) -> Lsn {
    let all: Vec<Origin> = those(3).origins().collect();
    (0..3).for_each(|_| kernel.prune(&all));
    kernel.stamper().state().forgotten.get(origin)
}

#[test]
fn a_transaction_is_forgotten_only_when_all_that_it_saw_is_dropped() {
    let (n1, n2, now) = (origin("n1", 1), origin("n2", 1), Monotonic::default());
    let mut kernel = kernel(3, VersionVector::from_iter([(n1, Lsn(10)), (n2, Lsn(20))]));
    let of_n1 = Heartbeat {
        last_txn: Lsn(10),
        ..beat(n1, &[(n2, 20)])
    };
    let of_n2 = Heartbeat {
        last_txn: Lsn(20),
        ..beat(n2, &[(n1, 10)])
    };
    // n2 has written after it saw the transaction of n1, which it still re-checks.
    let settled = VersionVector::from_iter([(n1, Lsn(9))]);
    kernel.heard(&of_n1, now);
    kernel.heard(
        &Heartbeat {
            settled,
            ..of_n2.clone()
        },
        now,
    );
    assert_eq!((kernel.stable(n1), kernel.stable(n2)), (Lsn(9), Lsn(20)));
    assert_eq!(forgotten(&mut kernel, n2), Lsn::ZERO);
    kernel.heard(&of_n2, now);
    assert_eq!(forgotten(&mut kernel, n2), Lsn(20));
}

#[test]
fn nothing_is_forgotten_past_a_recheck_that_the_durable_progress_names() {
    let (me, n1) = (origin("n3", 1), origin("n1", 1));
    let mut kernel = kernel(2, VersionVector::from_iter([(n1, Lsn(10))]));
    let mut progress = kernel.stamper().state().clone();
    progress.rechecks.push(Recheck {
        marker: Lsn(100),
        decided_at: Lsn(80),
        origin: n1,
        first: Lsn(10),
        last: Lsn(10),
    });
    kernel.progress_durable(&progress);
    kernel.heard(
        &Heartbeat {
            last_txn: Lsn(10),
            ..beat(n1, &[(me, 90)])
        },
        Monotonic::default(),
    );
    assert_eq!(forgotten(&mut kernel, me), Lsn::ZERO);
    kernel.nothing_up_to(Lsn(200));
    let progress = Progress {
        applied: kernel.frontier().clone(),
        ..kernel.stamper().state().clone()
    };
    kernel.stamper = Stamper::new(me, progress.clone());
    kernel.progress_durable(&progress);
    assert_eq!(forgotten(&mut kernel, me), Lsn(90));
}
