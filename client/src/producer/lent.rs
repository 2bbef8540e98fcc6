//! Records that are handed over together, from where they lie.

use highwater_record::Header;

use super::Delivery;

/// A record for [`Producer::send_some`](crate::Producer::send_some), which copies what it borrows. The
/// fields mean what they do in a [`Record`](crate::Record); by default all are empty.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct LentRecord<'a> {
    /// Where it goes, whatever its key.
    pub partition: Option<u32>,
    /// In milliseconds since the Unix epoch. If there is none, when it is taken.
    pub timestamp_ms: Option<i64>,
    /// The key, or null.
    pub key: Option<&'a [u8]>,
    /// The value, or null.
    pub value: Option<&'a [u8]>,
    /// The headers, in order. Keys may repeat.
    pub headers: &'a [Header<'a>],
}

impl<'a> LentRecord<'a> {
    /// A record that has nothing but this value.
    #[must_use]
    pub fn of_value(value: &'a [u8]) -> Self {
        Self {
            value: Some(value),
            ..Self::default()
        }
    }
}

/// Records that were taken one after the other into the same batch. They are acknowledged or given up
/// together, and have consecutive offsets.
#[derive(Debug)]
#[must_use = "without it nobody learns whether the records were acknowledged"]
pub struct Stretch {
    /// How many there are, at least one.
    pub records_count: usize,
    /// That of the first.
    pub delivery: Delivery,
}
