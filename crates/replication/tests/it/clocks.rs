//! Tests of time stamps and of the time that nodes agree on.

use model::Hlc;
use replication::stamp;

#[test]
fn the_clock_in_the_middle_counts_and_of_two_the_one_that_agrees_with_before() {
    let agreed = |clocks: &[u64], before| stamp::agreed_ms(clocks.to_vec(), before);
    assert_eq!(agreed(&[], None), None);
    assert_eq!(agreed(&[7_200_000], None), Some(7_200_000), "a single clock is its own median");
    assert_eq!(agreed(&[7_200_000, 10, 12], None), Some(12));
    assert_eq!(agreed(&[0, 7_200_000, 7_200_012], None), Some(7_200_000));
    // The earlier clock wins, because a clock that is behind catches up: two clocks cannot show which of them is wrong.
    assert_eq!(agreed(&[7_200_000, 10], None), Some(10));
    assert_eq!(agreed(&[7_200_000, 10], Some(7_199_990)), Some(7_200_000));
    assert_eq!(agreed(&[7_200_000, 10], Some(12)), Some(10));
}

#[test]
fn what_is_causally_later_compares_later_whatever_the_clock_says() {
    let seen = stamp::observe(Hlc::new(10, 0), Hlc::new(500, 7));
    assert!(stamp::next(seen, 20) > Hlc::new(500, 7));
    assert!(stamp::after(seen, seen, 20) > Hlc::new(500, 7));
    assert!(stamp::after(Hlc::new(90_000, 1), Hlc::new(80_000, 3), 20) > Hlc::new(80_000, 3));
    assert!(stamp::is_from_the_future(Hlc::new(1_501, 0), 1_000, 500));
    assert!(!stamp::is_from_the_future(Hlc::new(1_500, 0), 1_000, 500));
}

#[test]
fn a_clock_that_was_ahead_spoils_nothing_that_comes_after_it() {
    let hour = 3_600_000;
    let ahead = Hlc::new(2 * hour, 0);
    let right = hour + 1_000;
    assert_eq!(stamp::after(ahead, Hlc::new(hour, 0), right), Hlc::new(right, 0));
    assert_eq!(stamp::believed(ahead, right), Hlc::new(right, 0));
    // Time does not go back within the allowed difference of clocks.
    let before = Hlc::new(right + 400, 3);
    assert_eq!(stamp::after(before, Hlc::ZERO, right), before.next());
    assert_eq!(stamp::believed(before, right), before);
}
