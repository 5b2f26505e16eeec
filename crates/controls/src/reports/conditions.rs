//! The conditions of reports. There are none: countersignatures are an observation.

use crate::condition::Condition;

pub(crate) const CONDITIONS: &[Condition] = &[];
