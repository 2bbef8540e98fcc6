//! `highwater consume` against `highwater dev`: where it begins and ends.
#![allow(clippy::unwrap_used, reason = "a test fails where it unwraps")]

mod dev;

use dev::Dev;

/// Batches of 100 bytes have a few of these records each, so beginnings and ends fall into and between them.
#[test]
fn it_begins_and_ends_with_a_record_wherever_that_lies_in_its_batch() {
    let lines = |from: u64, to: u64| -> String { (from..to).map(|it| format!("{it}\n")).collect() };
    let dev = Dev::start(1, &[]);
    dev.run(&["topic", "create", "t", "--partitions", "1"], b"");
    let produce = ["produce", "t", "--batch-bytes", "100"];
    dev.run(&produce, lines(0, 20).as_bytes());
    for (from, count) in [(0, 1), (1, 1), (2, 9), (3, 9), (7, 0), (17, 9)] {
        let (from_text, count_text) = (from.to_string(), count.to_string());
        let consume = ["consume", "t", "--from", &from_text, "-n", &count_text];
        let printed = dev.run(&consume, b"");
        assert_eq!(printed, lines(from, 20.min(from + count)), "{consume:?}");
    }
}
