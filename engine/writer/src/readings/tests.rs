use std::cell::Cell;

use futures_util::future::join_all;

use super::Readings;

/// The answers to five callers who come while the first one reads. Each reading gives its number.
async fn answers(failing: Option<u32>) -> Vec<Result<u32, u32>> {
    let (readings, count) = (Readings::default(), Cell::new(0));
    let reading = async || {
        let number = count.replace(count.get() + 1) + 1;
        tokio::task::yield_now().await;
        if Some(number) == failing {
            Err(number)
        } else {
            Ok(number)
        }
    };
    join_all((0..5).map(|_| readings.read("SELECT", reading()))).await
}

#[tokio::test]
async fn those_who_come_during_a_reading_share_the_next() {
    assert_eq!(answers(None).await, [1, 2, 2, 2, 2].map(Ok));
}

#[tokio::test]
async fn after_a_failed_reading_nobody_gets_the_answer_before_it() {
    assert_eq!(answers(Some(2)).await, [Ok(1), Err(2), Ok(3), Ok(3), Ok(3)]);
}
