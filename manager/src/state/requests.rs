//! Requests whose changes were made: one that is asked again, because its answer was lost, is not carried out a second time.

use super::recent::Recent;

/// The newest requests, by their numbers. Who asks again does so within seconds.
#[derive(Debug, Clone, Default, PartialEq)]
pub struct Requests(Recent<u64, 64>);

impl Requests {
    /// Remembers one that is not known yet; the oldest is forgotten. 0 is no request.
    pub fn add(&mut self, number: u64) {
        if number != 0 {
            self.0.add(number);
        }
    }

    /// Whether it has changed the state.
    pub fn has(&self, number: u64) -> bool {
        number != 0 && self.0.contains(number)
    }

    /// All of them, the oldest first.
    pub fn numbers(&self) -> impl Iterator<Item = u64> {
        self.0.iter().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::state::recent::KEPT;

    #[test]
    fn the_newest_are_remembered() {
        let mut requests = Requests::default();
        (0..=KEPT as u64 + 1).for_each(|number| requests.add(number));
        assert!(!requests.has(0) && !requests.has(1) && requests.has(2) && requests.has(KEPT as u64 + 1));
        assert_eq!(requests.numbers().count(), KEPT);
        assert!(requests.numbers().all(|number| requests.has(number)));
    }
}
