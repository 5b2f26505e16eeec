//! Tests of time stamps and of the time that nodes agree on.

use model::Hlc;
use replication::stamp;

#[test]
fn median_of_two_clocks_picks_the_one_nearer_previous_time() {
    let median = |clocks: &[u64], previous| stamp::median_clock_ms(clocks.to_vec(), previous);
    assert_eq!(median(&[], None), None);
    assert_eq!(median(&[7_200_000], None), Some(7_200_000), "a single clock is its own median");
    assert_eq!(median(&[7_200_000, 10, 12], None), Some(12));
    assert_eq!(median(&[0, 7_200_000, 7_200_012], None), Some(7_200_000));
    // The earlier clock wins, because a clock that is behind catches up: two clocks cannot show which of them is wrong.
    assert_eq!(median(&[7_200_000, 10], None), Some(10));
    assert_eq!(median(&[7_200_000, 10], Some(7_199_990)), Some(7_200_000));
    assert_eq!(median(&[7_200_000, 10], Some(12)), Some(10));
}

#[test]
fn timestamps_stay_causal_when_wall_clock_is_behind() {
    let seen = stamp::observe(Hlc::new(10, 0), Hlc::new(500, 7));
    assert!(stamp::next(seen, 20) > Hlc::new(500, 7));
    assert!(stamp::next_after(seen, seen, 20) > Hlc::new(500, 7));
    assert!(stamp::next_after(Hlc::new(90_000, 1), Hlc::new(80_000, 3), 20) > Hlc::new(80_000, 3));
    assert!(stamp::is_in_future(Hlc::new(1_501, 0), 1_000, 500));
    assert!(!stamp::is_in_future(Hlc::new(1_500, 0), 1_000, 500));
}

#[test]
fn timestamps_return_to_real_time_after_clock_was_far_ahead() {
    let hour_ms = 3_600_000;
    let ahead = Hlc::new(2 * hour_ms, 0);
    let correct_ms = hour_ms + 1_000;
    assert_eq!(stamp::next_after(ahead, Hlc::new(hour_ms, 0), correct_ms), Hlc::new(correct_ms, 0));
    assert_eq!(stamp::current_time(ahead, correct_ms), Hlc::new(correct_ms, 0));
    // Time does not go back within the allowed difference of clocks.
    let previous = Hlc::new(correct_ms + 400, 3);
    assert_eq!(stamp::next_after(previous, Hlc::ZERO, correct_ms), previous.next());
    assert_eq!(stamp::current_time(previous, correct_ms), previous);
}
