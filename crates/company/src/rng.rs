//! A seeded random number generator (SplitMix64). It is defined here so that no upgrade of a library changes the data.

pub(crate) struct Rng(u64);

impl Rng {
    pub fn new(seed: u64, date: u64) -> Self {
        Self(Self(seed).below(u64::MAX) ^ date.wrapping_mul(0xD6E8_FEB8_6659_FD93))
    }

    pub const fn below(&mut self, bound: u64) -> u64 {
        self.0 = self.0.wrapping_add(0x9E37_79B9_7F4A_7C15);
        let mixed = (self.0 ^ (self.0 >> 30)).wrapping_mul(0xBF58_476D_1CE4_E5B9);
        let mixed = (mixed ^ (mixed >> 27)).wrapping_mul(0x94D0_49BB_1331_11EB);
        (mixed ^ (mixed >> 31)) % bound
    }

    pub const fn one_in(&mut self, count: u64) -> bool {
        self.below(count) == 0
    }

    pub const fn pick<'a, T>(&mut self, items: &'a [T]) -> &'a T {
        &items[self.below(items.len() as u64) as usize]
    }
}
