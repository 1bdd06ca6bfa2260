//! Classifies status codes for client transactions.

/// The three classes of response that client transactions distinguish.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum ResponseClass {
    /// 1xx.
    Provisional,
    /// 2xx.
    Success,
    /// 300 to 699.
    Failure,
}

impl ResponseClass {
    /// Returns the class of a status code. The parser rejects codes outside 100 to 699, which would
    /// map to the nearest class.
    #[must_use]
    pub const fn of(status: u16) -> Self {
        match status {
            0..=199 => Self::Provisional,
            200..=299 => Self::Success,
            300.. => Self::Failure,
        }
    }
}
