//! The median of some runs, and how far they spread.

use serde::Serialize;

/// The median of some runs, and how far they spread.
#[derive(Debug, Clone, Copy, PartialEq, Serialize)]
pub struct Spread {
    /// The median.
    pub median: f64,
    /// The least.
    pub min: f64,
    /// The most.
    pub max: f64,
}

impl Spread {
    /// That of these; all zero if there is none.
    #[must_use]
    pub fn of(figures: impl IntoIterator<Item = f64>) -> Spread {
        let mut figures: Vec<f64> = figures.into_iter().collect();
        figures.sort_by(f64::total_cmp);
        let at = |place: usize| figures.get(place).copied().unwrap_or_default();
        // Of an even number the two in the middle count alike.
        let middle = [figures.len().saturating_sub(1) / 2, figures.len() / 2];
        Spread {
            median: middle.map(at).iter().sum::<f64>() / 2.0,
            min: at(0),
            max: at(figures.len().saturating_sub(1)),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_spread_is_median_and_ends() {
        let spread = Spread::of([3.0, 1.0, 10.0, 2.0, 4.0]);
        assert_eq!((spread.median, spread.min, spread.max), (3.0, 1.0, 10.0));
        assert_eq!(Spread::of([8.0, 1.0, 2.0, 4.0]).median, 3.0);
        let none = Spread::of([]);
        assert_eq!((none.median, none.min, none.max), (0.0, 0.0, 0.0));
    }
}
