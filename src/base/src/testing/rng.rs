//! The only source of randomness in a simulated world: SplitMix64. The same seed gives the same run
//! on every machine and with every compiler version.

use rand_xoshiro::SplitMix64;
use rand_xoshiro::rand_core::{Rng as _, SeedableRng};

#[derive(Clone, Debug)]
pub struct Rng(SplitMix64);

impl Rng {
    pub fn new(seed: u64) -> Rng {
        // Keeps adjacent seeds from starting with similar output.
        let mut rng = Rng(SplitMix64::seed_from_u64(seed ^ 0x5851_f42d_4c95_7f2d));
        rng.next_u64();
        rng
    }

    pub fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// A number in `0..n`, or 0 if `n` is 0.
    pub fn below(&mut self, n: u64) -> u64 {
        ((u128::from(self.next_u64()) * u128::from(n)) >> 64) as u64
    }

    pub fn index(&mut self, len: usize) -> usize {
        self.below(len as u64) as usize
    }

    /// A number in `low..=high`.
    pub fn between(&mut self, low: u64, high: u64) -> u64 {
        low + self.below(high.saturating_sub(low) + 1)
    }

    pub fn chance(&mut self, per_mille: u64) -> bool {
        self.below(1000) < per_mille
    }

    pub fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.index(items.len())]
    }

    /// Picks an item with a probability proportional to its weight.
    pub fn weighted<'a, T>(&mut self, items: &'a [(u64, T)]) -> &'a T {
        let number = self.below(items.iter().map(|(weight, _)| weight).sum());
        let mut sum = 0;
        let picked = items.iter().find(|(weight, _)| {
            sum += weight;
            number < sum
        });
        &picked.expect("the number is below the sum").1
    }

    /// An independent generator, so that one part of the world does not influence another.
    pub fn fork(&mut self) -> Rng {
        Rng::new(self.next_u64())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_same_seed_gives_the_same_numbers() {
        let mut a = Rng::new(7);
        let mut b = Rng::new(7);
        let mut c = Rng::new(8);
        let first: Vec<u64> = (0..50).map(|_| a.next_u64()).collect();
        assert_eq!(first, (0..50).map(|_| b.next_u64()).collect::<Vec<_>>());
        assert_ne!(first, (0..50).map(|_| c.next_u64()).collect::<Vec<_>>());
    }

    #[test]
    fn numbers_stay_in_their_range_and_reach_both_ends() {
        let mut rng = Rng::new(1);
        let mut seen = [false; 3];
        for _ in 0..200 {
            seen[(rng.between(5, 7) - 5) as usize] = true;
            assert!(rng.below(10) < 10);
        }
        assert_eq!(seen, [true; 3]);
        assert!(!rng.chance(0));
        assert!(rng.chance(1000));
        assert_eq!(rng.below(0), 0);
    }
}
