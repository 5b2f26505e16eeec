//! Defects that tests plant in a node, to show that a checker finds them.
//!
//! Each defect is a constant in the module `defects` of the lowest crate that has a branch for it, so that a new one
//! does not rebuild every crate.
//!
//! Only the simulator and tests enable the feature `defects`; the released binary contains none of them.

/// The defect that is planted in a node, if any. Without the feature `defects` it is empty and cannot be set.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct PlantedDefect(#[cfg(feature = "defects")] Option<Defect>);

#[cfg(not(feature = "defects"))]
impl PlantedDefect {
    /// No defect.
    pub const NONE: Self = Self();

    /// Always false, so the compiler removes the defective branch.
    #[inline(always)]
    pub fn has(self, _: Defect) -> bool {
        false
    }
}

#[cfg(feature = "defects")]
impl PlantedDefect {
    /// No defect.
    pub const NONE: Self = Self(None);

    pub fn has(self, defect: Defect) -> bool {
        self.0 == Some(defect)
    }
}

#[cfg(feature = "defects")]
impl<D: Into<Option<Defect>>> From<D> for PlantedDefect {
    fn from(defect: D) -> Self {
        Self(defect.into())
    }
}

/// An artificial defect. Two with the same name are the same, so `tests/tests/tidy` refuses a name that is taken.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Defect(&'static str);

impl Defect {
    pub const fn named(name: &'static str) -> Self {
        Self(name)
    }

    /// Returns the name by which the simulator's command line plants it.
    pub const fn name(self) -> &'static str {
        self.0
    }
}
