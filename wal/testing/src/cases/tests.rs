use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::pin;
use std::task::{Context, Poll, Waker};

use crate::out_of_time;

/// Notes that it runs, waits once, and ends as its name says.
async fn case(ran: &mut Vec<&'static str>, name: &'static str) {
    ran.push(name);
    let mut polls = [Poll::Pending, Poll::Ready(())].into_iter();
    poll_fn(|_| polls.next().unwrap()).await;
    match name {
        "late" => out_of_time(name),
        _ => assert!(!name.starts_with("wrong"), "{name}"),
    }
}

/// The cases that have run, and the panic of their test.
fn outcome([first, second, third]: [&'static str; 3]) -> (Vec<&'static str>, Option<String>) {
    let mut ran = Vec::new();
    let test = async { cases!(case(&mut ran, first), case(&mut ran, second), case(&mut ran, third)) };
    let ended = catch_unwind(AssertUnwindSafe(|| {
        let mut test = pin!(test);
        while test.as_mut().poll(&mut Context::from_waker(Waker::noop())).is_pending() {}
    }));
    (ran, ended.err().map(|panic| *panic.downcast().unwrap()))
}

#[test]
fn a_test_passes_if_all_its_cases_do() {
    assert_eq!(outcome(["a", "b", "c"]), (vec!["a", "b", "c"], None));
}

#[test]
fn a_wrong_result_hides_no_other_case_and_fails_the_test() {
    for names in [["wrong", "b", "c"], ["a", "wrong", "wrong too"], ["wrong", "late", "c"]] {
        assert_eq!(outcome(names), (names.to_vec(), Some("wrong".to_owned())));
    }
}

#[test]
fn a_test_that_has_only_run_out_of_time_ends_so() {
    let panic = Some("out of time: late".to_owned());
    assert_eq!(outcome(["a", "late", "wrong"]), (vec!["a", "late"], panic));
}
