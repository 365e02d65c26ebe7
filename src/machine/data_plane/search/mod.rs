//! Searches the records of a partition.
//!
//! | File | Contents |
//! |---|---|
//! | `request` | the wire format |
//! | `matcher`, `field` | the conditions, compiled |
//! | `escapes`, `decimal` | the spellings of strings and numbers in JSON |
//! | `scan`, `read` | one request on the broker: what is read next, and when it ends |
//! | `examiner`, `findings` | turns batches into matches and gaps |
//! | `capacity` | the number, memory and order of running requests |

mod capacity;
mod decimal;
mod escapes;
mod examiner;
mod field;
mod findings;
mod matcher;
mod read;
mod request;
mod scan;
#[cfg(test)]
mod tests;

pub use capacity::{Capacity, Limits, Turns};
pub use decimal::Decimal;
pub use examiner::{Examiner, Status};
pub use matcher::{CONDITION_BYTES_MAX, CONDITIONS_MAX, Matcher, Outcome, PATTERN_BYTES_MAX};
pub use read::Read;
pub use request::{
    Binary, Conditions, Content, FieldCondition, Gap, GapCause, HeaderCondition, MATCH_BYTES_MAX,
    MATCHER_VERSION, Match, Operator, REQUEST_BYTES_MAX, REQUEST_MS_MAX, Request, Response, Stats,
};
pub use scan::{Buffers, Round, Scan};
