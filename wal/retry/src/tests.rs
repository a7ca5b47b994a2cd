//! The clock of these tests is tokio's paused one, so times are exact and cost nothing.

use std::cell::RefCell;

use tokio::time::advance;
use tokio_util::sync::CancellationToken;

use super::*;

const SECOND: Duration = Duration::from_secs(1);

/// The seconds at which attempts were made.
struct Attempts(Instant, RefCell<Vec<u64>>);

impl Attempts {
    fn new() -> Self {
        Attempts(Instant::now(), RefCell::default())
    }

    /// Returns how many there have been, with this one.
    fn make(&self) -> usize {
        self.1.borrow_mut().push(self.0.elapsed().as_secs());
        self.1.borrow().len()
    }

    fn seconds(self) -> Vec<u64> {
        self.1.into_inner()
    }
}

#[tokio::test(start_paused = true)]
async fn a_poll_looks_at_once_and_ends_with_a_value_or_an_error() {
    let attempts = Attempts::new();
    let third = poll("x", SECOND, || async { (attempts.make() == 3).then_some('v') }).await;
    assert_eq!((third, attempts.seconds()), (Some('v'), vec![0, 1, 2]));
    assert_eq!(poll("x", SECOND, || async { Err::<bool, _>("no") }).await, Err("no"));
}

#[tokio::test(start_paused = true)]
async fn a_poll_looks_once_more_at_its_deadline() {
    let (attempts, schedule) = (Attempts::new(), Schedule::every(2 * SECOND).within(3 * SECOND));
    assert!(!poll("x", schedule, || async { attempts.make() == 0 }).await);
    assert_eq!(attempts.seconds(), [0, 2, 4]);
}

#[tokio::test(start_paused = true)]
async fn pauses_double_up_to_their_limit_and_the_last_error_is_returned() {
    let (attempts, schedule) = (Attempts::new(), Schedule::doubling(SECOND, 4 * SECOND));
    let attempt = || async { Err::<(), _>(attempts.make()) };
    let result = retry(Failures::to("x"), schedule.within(10 * SECOND), any_error, attempt).await;
    assert_eq!((result, attempts.seconds()), (Err(5), vec![0, 1, 3, 7, 11]));
}

#[tokio::test(start_paused = true)]
async fn an_error_that_is_not_transient_is_not_retried() {
    let attempts = Attempts::new();
    let attempt = || async { Err::<(), _>(attempts.make()) };
    assert_eq!(retry(Failures::to("x"), SECOND, |nth| *nth < 2, attempt).await, Err(2));
}

#[tokio::test(start_paused = true)]
async fn a_duty_pauses_briefly_again_after_a_success() {
    let (attempts, schedule) = (Attempts::new(), Schedule::doubling(SECOND, 8 * SECOND));
    let duty = || async { (attempts.make() == 3).then_some(()).ok_or("no") };
    repeat(Failures::to("x"), schedule.within(6 * SECOND), duty).await;
    assert_eq!(attempts.seconds(), [0, 1, 3, 4, 6]);
}

#[tokio::test(start_paused = true)]
async fn cancellation_ends_a_pause() {
    let (attempts, stop) = (Attempts::new(), CancellationToken::new());
    let schedule = Schedule::every(60 * SECOND).until(&stop);
    let polled = poll("x", schedule, || async { attempts.make() == 0 });
    let (held, ()) = tokio::join!(biased; polled, async { stop.cancel() });
    assert_eq!((held, attempts.0.elapsed()), (false, Duration::ZERO));
    assert_eq!(attempts.seconds(), [0]);
}

#[tokio::test(start_paused = true)]
async fn jitter_shortens_a_pause_by_at_most_half() {
    let (mut schedule, mut pauses) = (Schedule::every(10 * SECOND).with_jitter(), Vec::new());
    for _ in 0..100 {
        let began = Instant::now();
        assert!(schedule.wait().await);
        pauses.push(began.elapsed());
    }
    assert!(pauses.iter().all(|pause| (5..=10).contains(&pause.as_secs())));
    assert!(pauses.iter().any(|pause| *pause != pauses[0]));
}

#[tokio::test(start_paused = true)]
async fn each_cause_is_warned_of_once_and_changing_causes_do_not_fill_the_log() {
    let mut failures = Failures::to("x");
    assert_eq!(
        ["a", "a", "b"].map(|cause| failures.is_news(cause)),
        [true, false, false]
    );
    advance(15 * SECOND).await;
    assert_eq!(
        ["a", "b", "b"].map(|cause| failures.is_news(cause)),
        [false, true, false]
    );
    assert_eq!(failures.note(Ok::<_, &str>(1)), Some(1));
    assert!(failures.is_news("b"));
}

#[tokio::test(start_paused = true)]
async fn a_series_that_passes_is_no_warning_where_only_lasting_ones_are() {
    let mut failures = Failures::to("x").if_lasting();
    assert!(!failures.is_news("a"));
    advance(14 * SECOND).await;
    assert!(!failures.is_news("a"));
    advance(SECOND).await;
    assert!(failures.is_news("a"));
}
