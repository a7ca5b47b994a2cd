use super::*;

#[test]
fn the_least_of_the_latest_times_counts_for_as_long_as_the_node_is_a_member() {
    let ([near, far], trips) = (["n2", "n3"].map(|it| it.parse().unwrap()), RoundTrips::default());
    let ms = |count| Some(Duration::from_millis(count));
    assert_eq!(trips.longest(), Duration::ZERO);
    trips.note(vec![(near, ms(10)), (far, ms(900))]);
    assert_eq!(trips.longest(), ROUND_TRIP_MAX);
    trips.note(vec![(near, ms(30)), (far, ms(80))]);
    for _ in 0..SAMPLES {
        assert_eq!(trips.to(far), ms(80));
        trips.note(vec![(near, None), (far, ms(120))]);
    }
    assert_eq!([trips.to(near), trips.to(far)], [ms(10), ms(120)]);
    trips.note(vec![(near, None)]);
    assert_eq!([Some(trips.longest()), trips.to(far)], [ms(10), None]);
}
